// Reserves stock at `POST /reservations/ID`. A client may repeat a request.
import { readFileSync } from "node:fs";
import { createServer } from "node:http";
import { json } from "node:stream/consumers";
import { setTimeout as sleep } from "node:timers/promises";
import { pool, transaction } from "./db.mjs";

const CHECK_VIOLATION = "23514";

const REPORTS = new Map([
  ["/reports/reservations", "SELECT id FROM reservations"],
  ["/reports/parcels", "SELECT reservation FROM parcels"],
  [
    "/reports/stock",
    `SELECT sku, received, available, coalesce(sum(quantity), 0)
     FROM products LEFT JOIN reservations ON product = products.id GROUP BY products.id`,
  ],
]);

/** @type {Map<string, Promise<number | undefined>>} */
const productIds = new Map();

/**
 * @param {string} sku
 * @returns {Promise<number | undefined>} the ID of the product, which never changes
 */
function productId(sku) {
  return productIds.getOrInsertComputed(sku, async () => {
    try {
      const { rows } = await pool.query("SELECT id FROM products WHERE sku = $1", [sku]);
      if (rows.length === 0) productIds.delete(sku);
      return rows[0]?.id;
    } catch (error) {
      productIds.delete(sku);
      throw error;
    }
  });
}

/**
 * @param {string} id
 * @param {number} product
 * @param {number} quantity
 * @returns {Promise<void>}
 */
function reserve(id, product, quantity) {
  return transaction(async (client) => {
    const { rowCount } = await client.query(
      "INSERT INTO reservations (id, product, quantity) VALUES ($1, $2, $3) ON CONFLICT DO NOTHING",
      [id, product, quantity],
    );
    if (rowCount === 0) return;
    await client.query("UPDATE products SET available = available - $2 WHERE id = $1", [product, quantity]);
  });
}

/**
 * @param {import("node:http").IncomingMessage} request
 * @returns {Promise<[status: number, body: string]>}
 */
async function handle(request) {
  if (request.url === "/health") return [200, "ok"];
  if (REPORTS.has(request.url)) {
    const { rows } = await pool.query({ text: REPORTS.get(request.url), rowMode: "array" });
    return [200, rows.map((row) => row.join(" ")).join("\n")];
  }
  const id = request.url.match(/^\/reservations\/([\w-]+)$/)?.[1];
  if (request.method !== "POST" || !id) return [404, "not found"];
  const { sku, quantity } = (await json(request).catch(() => null)) ?? {};
  if (typeof sku !== "string" || !Number.isInteger(quantity) || quantity < 1) return [400, "bad request"];
  const product = await productId(sku);
  if (product === undefined) return [404, "no such product"];
  await reserve(id, product, quantity);
  return [200, "reserved"];
}

const schema = readFileSync(new URL("schema.sql", import.meta.url), "utf8");
for (;;) {
  try {
    await pool.query({ text: schema, query_timeout: 10_000 });
    break;
  } catch (error) {
    console.error(`migration: ${error.message}`);
    await sleep(1000);
  }
}

const server = createServer(async (request, response) => {
  const [status, body] = await handle(request).catch((error) => {
    if (error.code === CHECK_VIOLATION) return [409, "out of stock"];
    console.error(`${request.url}: ${error.message}`);
    return [503, "try again"];
  });
  response.statusCode = status;
  response.end(`${body}\n`);
}).listen(8080);

process.on("SIGTERM", () => server.close(() => process.exit()));
