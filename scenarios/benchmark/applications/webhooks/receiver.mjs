// A customer's endpoint. It stores each delivery before it answers, and lists them at `GET /deliveries`.
import { open, readFile } from "node:fs/promises";
import { createServer } from "node:http";
import { text } from "node:stream/consumers";

const path = `${process.env.DATA_DIR}/deliveries.log`;
const log = await open(path, "a");
{
  await using directory = await open(process.env.DATA_DIR);
  await directory.sync();
}

/**
 * @param {import("node:http").IncomingMessage} request
 * @returns {Promise<string | Buffer>} the body of the response
 */
async function handle(request) {
  if (request.url === "/deliveries") return readFile(path);
  if (request.url === "/hook") {
    // The first line break ends any record that a crash has cut short.
    await log.appendFile(`\n${request.headers["webhook-id"]} ${await text(request)}\n`);
    await log.datasync();
  }
  return "ok\n";
}

const server = createServer(async (request, response) => {
  try {
    response.end(await handle(request));
  } catch (error) {
    console.error(`${request.url}: ${error.message}`);
    response.writeHead(500).end();
  }
}).listen(8081);

process.on("SIGTERM", () => server.close(() => process.exit()));
