// A worker for the calls of examples/orders, with only Node 18 or newer: node worker.mjs URL ...
import { setTimeout as sleep } from "node:timers/promises";

const nodes = process.argv.length > 2 ? process.argv.slice(2) : ["http://127.0.0.1:9091"];
const { PAY_URL = "http://127.0.0.1:8000", MOONCLAVE_TOKEN: token } = process.env;
const PATHS = { charge: "/charges", refund: "/refunds" };
const actions = Object.keys(PATHS);

// Does not follow redirects, which would turn the POST into a GET.
function post(url, body, headers, timeoutMs) {
  return fetch(url, {
    method: "POST",
    body: JSON.stringify(body),
    headers: { "Content-Type": "application/json", ...headers },
    redirect: "manual",
    signal: AbortSignal.timeout(timeoutMs),
  });
}

// Returns the fields of the answer to a call. A call may be repeated, so the payment service gets its key.
// Only a 402 proves that no money has moved: any other error is a failure, and is retried.
async function pay({ key, action, input }) {
  const response = await post(PAY_URL + PATHS[action], input, { "Idempotency-Key": key }, 5000);
  const text = await response.text();
  if (response.status === 402) return { error: { code: "payment_rejected" } };
  if (!response.ok) {
    const seconds = /^\d{1,4}$/.exec(response.headers.get("Retry-After"))?.[0] ?? 0;
    return { failure: `the payment service answered ${response.status}`, retry_after_ms: 1000 * seconds };
  }
  if (action === "refund") return {};
  const payment = JSON.parse(text);
  return payment.receipt == null ? { failure: "the payment service has sent no receipt" } : { result: payment };
}

async function perform(call) {
  const answer = await pay(call).catch((error) => ({ failure: error.message }));
  return { key: call.key, attempt: call.attempt, ...answer };
}

// Tries the nodes in turn until one answers. An answer that is sent twice counts once.
async function ask(path, args) {
  for (;;) {
    let status;
    try {
      const response = await post(`${nodes[0]}/v1/${path}`, args, token && { Authorization: `Bearer ${token}` }, 12_000);
      if (response.ok) return await response.json();
      status = response.status;
      throw new Error(`${status} ${await response.text()}`);
    } catch (error) {
      if (status < 500 && status !== 408 && status !== 429) throw error;
      if (status === 500 && args.answers) args.careful = true;
      console.error(`${nodes[0]}: ${error.message}`);
    }
    nodes.push(nodes.shift());
    await sleep(200);
  }
}

// After SIGTERM, the worker takes no more calls, but finishes and answers those that it has.
let stopping = false;
process.on("SIGTERM", () => (stopping = true));

async function waitForCalls() {
  let poll = { tag: "" };
  while (!poll.result && !stopping) poll = await ask(`query/flows.ready?wait=5s&after=${poll.tag}`, { actions });
}

for (let answers = []; answers.length > 0 || !stopping; ) {
  const work = await ask("command/flows.work", { answers, actions, take: stopping ? 0 : 16, lease_ms: 10_000 });
  for (const { key, message } of work.rejected) console.error(`${key}: ${message}`);
  answers = await Promise.all(work.calls.map(perform));
  if (answers.length === 0) await waitForCalls();
}
