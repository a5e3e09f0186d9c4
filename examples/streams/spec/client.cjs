// usage: node client.cjs TOKEN URL...
// Appends random bytes with the official client until SIGTERM, while two readers follow the stream
// on each node. Then closes the stream, and checks that every reader has received exactly the data.
const assert = require("node:assert");
const { randomBytes, randomInt } = require("node:crypto");
const { setTimeout: sleep } = require("node:timers/promises");
const { DurableStream, IdempotentProducer, stream } = require("@durable-streams/client");

const [token, ...nodes] = process.argv.slice(2);
const PATH = "/v1/stream/kills";
const headers = { authorization: `Bearer ${token}` };
let stopping = false;
process.on("SIGTERM", () => (stopping = true));

// The producer leaves retries to its `fetch`. This one tries random nodes, as behind a balancer.
async function fetchFromAny(_, init) {
  for (;; await sleep(20)) {
    const response = await fetch(nodes[randomInt(nodes.length)] + PATH, init).catch(() => null);
    if (response && response.status < 500) return response;
  }
}

async function write(handle) {
  const options = { fetch: fetchFromAny, onError: assert.ifError };
  const producer = new IdempotentProducer(handle, "writer", options);
  const parts = [];
  while (!stopping) {
    parts.push(randomBytes(randomInt(1, 40000)));
    producer.append(parts.at(-1));
    await producer.flush();
  }
  await producer.close();
  return parts;
}

// The client reports a truncated response as an error, so a reader resumes at its last offset.
async function read(node, live) {
  const backoffOptions = { initialDelay: 50, maxDelay: 200, multiplier: 2 };
  const parts = [];
  let offset = "-1";
  for (let resumed = 0; ; resumed++) {
    try {
      const response = await stream({ url: node + PATH, headers, offset, live, backoffOptions });
      let unsubscribe;
      await new Promise((resolve, reject) => {
        response.closed.catch(reject);
        unsubscribe = response.subscribeBytes((chunk) => {
          parts.push(chunk.data);
          offset = chunk.offset;
          if (chunk.streamClosed) resolve();
        });
      }).finally(() => unsubscribe());
      return { name: `${live} on ${node}, resumed ${resumed} times`, parts };
    } catch (error) {
      if (error.message !== "terminated") throw error;
    }
  }
}

async function main() {
  process.exitCode = 1; // A reader that never finishes must not count as a success.
  const contentType = "application/octet-stream";
  const handle = await DurableStream.create({ url: nodes[0] + PATH, headers, contentType });
  const readers = nodes.flatMap((node) => [read(node, "sse"), read(node, "long-poll")]);
  const [appends, ...results] = await Promise.all([write(handle), ...readers]);
  const written = Buffer.concat(appends);
  for (const { name, parts } of results) {
    assert(Buffer.concat(parts).equals(written), `other data: ${name}`);
    console.log(`exact: ${name}`);
  }
  console.log(`${results.length} readers got ${written.length} bytes of ${appends.length} appends`);
  process.exitCode = 0;
}

main();
