// Packs one parcel for each reservation.
import { setTimeout as sleep } from "node:timers/promises";
import { pool } from "./db.mjs";

const BATCH_SIZE = 20;
const POLL_MS = 1000;
const PACKING_MS = 100;

let stopping = false;
process.on("SIGTERM", () => {
  stopping = true;
});

/**
 * @param {string} reservation
 * @returns {Promise<void>}
 */
async function pack(reservation) {
  await sleep(PACKING_MS);
  await pool.query("INSERT INTO parcels VALUES ($1) ON CONFLICT DO NOTHING", [reservation]);
}

/** @returns {Promise<number>} the size of the batch */
async function packBatch() {
  const { rows } = await pool.query("SELECT id FROM reservations WHERE pending LIMIT $1", [BATCH_SIZE]);
  if (rows.length === 0) return 0;
  console.log(`packing a batch of ${rows.length}`);
  const packed = [];
  for (const { id } of rows) {
    if (stopping) break;
    await pack(id);
    packed.push(id);
  }
  await pool.query("UPDATE reservations SET pending = false WHERE id = ANY($1)", [packed]);
  return rows.length;
}

while (!stopping) {
  const size = await packBatch().catch((error) => {
    console.error(`packing: ${error.message}`);
    return 0;
  });
  if (size < BATCH_SIZE && !stopping) await sleep(POLL_MS);
}
process.exit();
