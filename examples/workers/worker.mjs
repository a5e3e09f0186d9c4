// A worker for the calls of examples/orders, with only Node 18 or newer: node worker.mjs URL ...
import { setTimeout as sleep } from "node:timers/promises";

const nodes = process.argv.length > 2 ? process.argv.slice(2) : ["http://127.0.0.1:9091"];
const { PAY_URL = "http://127.0.0.1:8000", MOONCLAVE_TOKEN: token } = process.env;
const PATHS = { charge: "/charges", refund: "/refunds" };
const actions = Object.keys(PATHS);

async function post(url, body, headers, timeoutMs) {
  const response = await fetch(url, {
    method: "POST",
    body: JSON.stringify(body),
    headers: { "Content-Type": "application/json", ...headers },
    signal: AbortSignal.timeout(timeoutMs),
  });
  if (response.ok) return response.json();
  throw Object.assign(new Error(`${response.status} ${await response.text()}`), { status: response.status });
}

const isFinal = ({ status }) => status < 500 && status !== 408 && status !== 429;

// Returns the answer to a call. A call may be repeated, so the payment service gets its key.
async function perform({ key, attempt, action, input }) {
  try {
    return { key, attempt, result: await post(PAY_URL + PATHS[action], input, { "Idempotency-Key": key }, 5000) };
  } catch (error) {
    if (isFinal(error)) return { key, attempt, error: { code: "payment_refused", status: error.status } };
    return { key, attempt, failure: error.message };
  }
}

// Tries the nodes in turn until one answers. An answer that is sent twice counts once.
async function ask(path, args) {
  for (;;) {
    try {
      return await post(`${nodes[0]}/v1/${path}`, args, token && { Authorization: `Bearer ${token}` }, 12_000);
    } catch (error) {
      if (isFinal(error)) throw error;
      if (error.status === 500 && args.answers) args.careful = true;
      console.error(`${nodes[0]}: ${error.message}`);
    }
    nodes.push(nodes.shift());
    await sleep(200);
  }
}

async function waitForCalls() {
  let poll = { tag: "" };
  while (!poll.result) poll = await ask(`query/flows.ready?wait=5s&after=${poll.tag}`, { actions });
}

for (let answers = []; ; ) {
  const work = await ask("command/flows.work", { answers, actions, take: 16, lease_ms: 10_000 });
  for (const { key, message } of work.rejected) console.error(`${key}: ${message}`);
  answers = await Promise.all(work.calls.map(perform));
  if (answers.length === 0) await waitForCalls();
}
