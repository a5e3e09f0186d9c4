#!/bin/sh
# The Streamable HTTP client of @modelcontextprotocol/sdk 1.32.3 forgets its position if a resumed
# stream ends before its first event. The next GET has no Last-Event-ID, so the server cannot know
# which call it belongs to, and the result never arrives. A browser's EventSource keeps the id.
# Servers can avoid this by repeating the id at the start of each resumed stream.
#
#   GET 1: Last-Event-ID is call-7
#   GET 2: Last-Event-ID is null
set -eu
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
cd "$folder"
npm install --silent --no-audit --no-fund --ignore-scripts @modelcontextprotocol/sdk@1.32.3
cat >show.mjs <<'JS'
import { StreamableHTTPClientTransport } from "@modelcontextprotocol/sdk/client/streamableHttp.js";

const events = (text) => new Response(text, { headers: { "content-type": "text/event-stream" } });
let gets = 0;

async function fetch(_, { method, headers }) {
  if (method === "POST") return events("id: call-7\nretry: 10\ndata:\n\n");
  console.log(`GET ${++gets}: Last-Event-ID is ${headers.get("last-event-id")}`);
  return gets === 1 ? events(": nothing yet\n\n") : new Response(null, { status: 405 });
}

const transport = new StreamableHTTPClientTransport(new URL("http://127.0.0.1/mcp"), { fetch });
await transport.start();
await transport.send({ jsonrpc: "2.0", id: 1, method: "tools/call", params: { name: "slow" } });
JS
node show.mjs | tee output
grep -qx 'GET 1: Last-Event-ID is call-7' output
grep -qx 'GET 2: Last-Event-ID is null' output
