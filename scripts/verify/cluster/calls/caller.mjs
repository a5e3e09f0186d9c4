// usage: caller.mjs NUMBER CALLERS STOP_FILE URL...
// Keeps CALLERS calls in flight until STOP_FILE exists, and prints the history that audit.lua describes.
import { existsSync } from "node:fs";
import { connect } from "../../../../src/clients/javascript/client.js";

const [number, callers, stopFile, ...addresses] = process.argv.slice(2);
const client = connect({ addresses });
const stranger = connect({ addresses }); // settles half of the outcomes, as another process would
const now = () => process.hrtime.bigint() / 1000n;
let calls = 0, isOver = false, lines = "";

// Few calls are impatient, because each unknown outcome costs a session.
function someOptions() {
  const draw = Math.random() * 4000, ms = Math.ceil(Math.random() * 20);
  if (draw < 1) return { signal: AbortSignal.timeout(ms) };
  if (draw < 2) return { timeout: ms / 1000 };
  if (draw < 3) return { signal: AbortSignal.abort() };
  if (draw < 5) return { timeout: 0.3 }; // ends during a failover
  return draw < 200 ? { signal: new AbortController().signal } : {};
}

/** @type {(promise: Promise<unknown>) => Promise<[string, string]>} */
const outcomeOf = promise => promise.then(result => ["result", String(result)], ({ code, key, outcomeUnknown }) => {
  if (outcomeUnknown) return [code === "sequence_too_old" ? "forgotten" : "unknown", key];
  return ["error", typeof code === "string" ? code : "cancelled"];
});

async function call() {
  const args = { id: ++calls * 10 + Number(number) }, name = Math.random() < 0.8 ? "add" : "read", invoked = now();
  let [outcome, detail] = await outcomeOf(client[name === "add" ? "command" : "query"](name, args, someOptions()));
  let retries = 0;
  for (; outcome === "unknown" && retries < 8; retries++) {
    const next = await outcomeOf((Math.random() < 0.5 ? client : stranger).command(name, args, { key: detail }));
    if (next[0] !== "error" || next[1] === "declined") [outcome, detail] = next;
  }
  lines += `${name} ${args.id} ${invoked} ${now()} ${retries} ${outcome} ${detail}\n`;
}

const timer = setInterval(() => {
  isOver = existsSync(stopFile);
  process.stdout.write(lines);
  lines = "";
}, 50);
await Promise.all(Array.from({ length: Number(callers) }, async () => {
  while (!isOver) await call();
}));
clearInterval(timer);
process.stdout.write(lines);
client.close();
stranger.close();
