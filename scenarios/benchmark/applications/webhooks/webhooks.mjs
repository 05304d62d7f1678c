// Accepts events at `POST /events/ID`, and delivers them in order. A client may repeat a request.
import { createServer, request } from "node:http";
import { json } from "node:stream/consumers";
import { setTimeout as sleep } from "node:timers/promises";
import * as queue from "./queue.mjs";

const DELIVERY_TIMEOUT_MS = 5000;
const MAX_BACKOFF_MS = 4000;

/**
 * @param {import("node:http").IncomingMessage} incoming
 * @returns {Promise<number>} the status of the response
 */
async function handle(incoming) {
  if (incoming.url === "/health") return 200;
  const id = incoming.url.match(/^\/events\/([\w-]+)$/)?.[1];
  if (incoming.method !== "POST" || !id) return 404;
  const payload = await json(incoming).catch(() => undefined);
  if (payload === undefined) return 400;
  await queue.enqueue({ id, payload });
  return 202;
}

/**
 * @param {queue.Event} event
 * @returns {Promise<number>} the status of the endpoint's response
 */
function post(event) {
  const { promise, resolve, reject } = Promise.withResolvers();
  const outgoing = request(process.env.ENDPOINT_URL, {
    method: "POST",
    headers: { "content-type": "application/json", "webhook-id": event.id },
    agent: false,
    timeout: DELIVERY_TIMEOUT_MS,
  });
  outgoing.on("response", (response) => resolve(response.resume().statusCode));
  outgoing.on("timeout", () => outgoing.destroy(new Error("the endpoint timed out")));
  outgoing.on("error", reject);
  outgoing.end(JSON.stringify(event.payload));
  return promise;
}

/** @returns {Promise<void>} */
async function deliverNext() {
  const event = await queue.next();
  if (!event) return;
  const status = await post(event);
  if (status < 200 || status > 299) throw new Error(`the endpoint answered ${status}`);
  await queue.done(event);
}

const server = createServer(async (incoming, response) => {
  try {
    response.statusCode = await handle(incoming);
  } catch (error) {
    console.error(`${incoming.url}: ${error.message}`);
    response.statusCode = 503;
  }
  response.end();
}).listen(8080);

process.on("SIGTERM", () => server.close(() => process.exit()));

for (let failures = 0; ; ) {
  try {
    await deliverNext();
    failures = 0;
  } catch (error) {
    console.error(`delivery: ${error.message}`);
    await sleep(Math.min(250 * 2 ** failures++, MAX_BACKOFF_MS));
  }
}
