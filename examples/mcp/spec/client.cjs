// usage: node client.cjs TOKEN URL...
// Opens two sessions on each node with the official SDK, and starts a booking in each. At every
// SIGUSR2, each session also runs a countdown. The bookings get their answers at SIGTERM.
const assert = require("node:assert");
const { once } = require("node:events");
const { setTimeout: sleep } = require("node:timers/promises");
const { Client } = require("@modelcontextprotocol/sdk/client/index.js");
const http = require("@modelcontextprotocol/sdk/client/streamableHttp.js");
const types = require("@modelcontextprotocol/sdk/types.js");

const [token, ...nodes] = process.argv.slice(2);
const timeout = 3600000;
const stopping = once(process, "SIGTERM");
let resumed = 0;

// Returns a response whose first piece has arrived, and whose body ends normally if the node breaks
// off. Version 1.32.3 of the SDK forgets its Last-Event-ID if it reads no event from a resumed
// stream, and a broken body loses the pieces that are unread.
async function relay(response) {
  if (!response.body) return response;
  const reader = response.body.getReader();
  let piece = await reader.read();
  if (piece.done && response.headers.get("content-type") === "text/event-stream") return null;
  async function pull(controller) {
    piece ??= await reader.read().catch(() => ({ done: true }));
    if (piece.done) controller.close();
    else controller.enqueue(piece.value);
    piece = null;
  }
  const cancel = () => reader.cancel().catch(() => {});
  return new Response(new ReadableStream({ pull, cancel }), response);
}

// Acts as a load balancer that prefers one node, and retries on the next after a failure.
function balancer(preferred) {
  let gets = 0;
  return async (_, init) => {
    for (let node = preferred; ; node++, await sleep(50)) {
      init.signal.throwIfAborted();
      const url = nodes[node % nodes.length] + "/mcp";
      const response = await fetch(url, init).then(relay).catch(() => null);
      if (!response || response.status >= 500) continue;
      // The SDK would wait for ever. Only its first GET, for messages outside of calls, may fail.
      if (!response.ok && (init.method !== "GET" || gets++ > 0)) {
        console.log(`${init.method} got ${response.status}: ${await response.text()}`);
        process.exit(1);
      }
      if (init.headers.has("last-event-id")) resumed++;
      return response;
    }
  };
}

async function connect(node) {
  const capabilities = { elicitation: {} };
  const client = new Client({ name: "verify", version: "1" }, { capabilities });
  const requestInit = { headers: { authorization: `Bearer ${token}` } };
  const options = { fetch: balancer(node), requestInit };
  await client.connect(new http.StreamableHTTPClientTransport(new URL(nodes[0]), options));
  return client;
}

// These two functions call `started` when their call has received a message.
async function book(client, seat, started) {
  const seen = [];
  client.setRequestHandler(types.ElicitRequestSchema, async () => {
    seen.push("question");
    started();
    await stopping;
    return { action: "accept", content: { name: `guest ${seat}` } };
  });
  const call = { name: "book", arguments: { seat } };
  const result = await client.callTool(call, undefined, { timeout });
  assert.equal(result.content[0].text, `seat ${seat} is booked for guest ${seat}`);
  assert.deepEqual(seen, ["question"]);
}

async function countDown(client, _, started) {
  const seen = [];
  const onprogress = ({ progress }) => (seen.push(progress), started());
  const call = { name: "countdown", arguments: { seconds: 4 } };
  const result = await client.callTool(call, undefined, { timeout, onprogress });
  assert.equal(result.content[0].text, "the time is up");
  assert.deepEqual(seen, [1, 2, 3, 4]);
}

async function runOnAll(clients, name, run) {
  const calls = [];
  const start = (client, index) =>
    new Promise((started) => calls.push(run(client, index + 1, started)));
  await Promise.all(clients.map(start));
  console.log(`${name} running`);
  await Promise.all(calls);
  console.log(`${name} finished`);
}

async function main() {
  process.exitCode = 1; // A call that never finishes must not count as a success.
  const clients = await Promise.all([...nodes, ...nodes].map((_, index) => connect(index)));
  let rounds = 0;
  process.on("SIGUSR2", () => runOnAll(clients, `countdowns ${++rounds}`, countDown));
  await runOnAll(clients, "bookings", book);
  await Promise.all(clients.map((client) => client.close()));
  const calls = clients.length * (rounds + 1);
  console.log(`${calls} calls got each message once, and streams were resumed ${resumed} times`);
  process.exitCode = 0;
}

main();
