// The queue in Redis. An event moves from the list `waiting` to `active`, and leaves that when it is done.
import { Redis } from "ioredis";

const DEDUPLICATION_SECONDS = 24 * 60 * 60;
const BLOCK_SECONDS = 2;

const ENQUEUE = `
  local seen = redis.call("SET", KEYS[1], 1, "EX", ARGV[2], "GET")
  if not seen then redis.call("RPUSH", KEYS[2], ARGV[1]) end`;

/** @typedef {{id: string, payload: unknown}} Event */

/** @returns {Redis} */
function connect() {
  const client = new Redis(process.env.REDIS_URL, {
    connectTimeout: 5000,
    commandTimeout: 5000,
    socketTimeout: 5000,
    maxRetriesPerRequest: 1,
    retryStrategy: (attempt) => Math.min(attempt * 200, 2000),
  });
  client.on("error", (error) => console.error(`redis: ${error.message}`));
  return client;
}

const redis = connect();
const blocking = connect();

/**
 * Adds an event, unless one with its ID was added recently.
 * @param {Event} event
 * @returns {Promise<void>}
 */
export async function enqueue(event) {
  await redis.eval(ENQUEUE, 2, `seen:${event.id}`, "waiting", JSON.stringify(event), DEDUPLICATION_SECONDS);
}

/**
 * Waits briefly for the oldest event that is not done.
 * @returns {Promise<Event | null>}
 */
export async function next() {
  const entry =
    (await redis.lindex("active", 0)) ??
    (await blocking.blmove("waiting", "active", "LEFT", "RIGHT", BLOCK_SECONDS));
  return entry === null ? null : JSON.parse(entry);
}

/**
 * @param {Event} event
 * @returns {Promise<void>}
 */
export async function done(event) {
  await redis.lrem("active", 1, JSON.stringify(event));
}
