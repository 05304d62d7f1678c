// A key-value server that keeps its data in a log: `PUT /KEY` writes a number, and `GET /KEY` reads it.

const fs = require('node:fs');
const http = require('node:http');

/** @type {Map<string, string>} */
const values = new Map();
const log = fs.openSync('/data/log', 'a+');

/** Replays the log, and cuts off what a crash has left incomplete. */
function recover() {
  let length = 0;
  for (const [record, key, value] of fs.readFileSync(log, 'latin1').matchAll(/(\/\w+) (\d+)\n/gy)) {
    values.set(key, value);
    length += record.length;
  }
  fs.ftruncateSync(log, length);
  fs.fsyncSync(log);
}

/**
 * @param {string} key
 * @param {string} value
 */
function write(key, value) {
  fs.writeSync(log, `${key} ${value}\n`);
  // BUG: the write is only in the page cache.
  values.set(key, value);
}

recover();
http.createServer((request, response) => {
  const key = request.url ?? '';
  let body = '';
  request.on('data', (chunk) => { body += chunk; }).on('end', () => {
    if (request.method === 'PUT') write(key, body);
    response.writeHead(values.has(key) ? 200 : 404).end(values.get(key));
  });
}).listen(8080);
