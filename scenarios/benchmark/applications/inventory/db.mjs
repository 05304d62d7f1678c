import { Pool } from "pg";

export const pool = new Pool({
  connectionString: process.env.DATABASE_URL,
  max: 5,
  connectionTimeoutMillis: 5000,
  query_timeout: 2000,
  statement_timeout: 10_000,
  idle_in_transaction_session_timeout: 10_000,
});

/** @param {Error} error */
const report = (error) => console.error(`database: ${error.message}`);
pool.on("error", report);
pool.on("connect", (client) => client.on("error", report));

/**
 * Runs `work` in a transaction.
 * @param {(client: import("pg").PoolClient) => Promise<void>} work
 * @returns {Promise<void>}
 */
export async function transaction(work) {
  const client = await pool.connect();
  try {
    await client.query("BEGIN");
    await work(client);
    await client.query("COMMIT");
    client.release();
  } catch (error) {
    client.release(error);
    throw error;
  }
}
