#!/bin/sh
# Node.js 20.20.2: fetch accepts a chunked response that lacks its last chunk, if the response has
# the header "Connection: close". RFC 9112 (section 8) calls such a response incomplete, and the
# module node:http reports an error. A download from a server that stops midway thus looks whole.
# In Node.js 26.15.1, fetch fails in both cases.
#
#   keep-alive: fetch fails, node:http fails
#   close: fetch returns "half", node:http fails
set -eu
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
cd "$folder"
npm install --silent --no-audit --no-fund node@20.20.2
cat >show.mjs <<'JS'
import { once } from "node:events";
import http from "node:http";
import { text } from "node:stream/consumers";

const outcome = (body) => body.then((value) => `returns "${value}"`, () => "fails");
for (const connection of ["keep-alive", "close"]) {
  const server = http.createServer((request, response) => {
    response.writeHead(200, { connection, "transfer-encoding": "chunked" });
    response.write("half", () => request.socket.end());
  });
  await once(server.listen(0, "127.0.0.1"), "listening");
  const url = `http://127.0.0.1:${server.address().port}`;
  const fetched = await outcome(fetch(url).then((response) => response.text()));
  const got = await outcome(once(http.get(url), "response").then(([response]) => text(response)));
  console.log(`${connection}: fetch ${fetched}, node:http ${got}`);
  server.close();
}
JS
node_modules/.bin/node show.mjs | tee output
grep -qx 'keep-alive: fetch fails, node:http fails' output
grep -qx 'close: fetch returns "half", node:http fails' output
