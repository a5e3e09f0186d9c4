// The JavaScript driver of the conformance suite: see README.md.
import { existsSync } from "node:fs";
import { setTimeout as sleep } from "node:timers/promises";
import { connect, Rejection } from "moonclave";

const { verb, name, args, options, addresses, gate, tokens, closes, hangs, twice, times } = JSON.parse(process.argv[2]);
const say = (kind, value = true) => console.log(JSON.stringify([kind, value]));
const client = connect({ addresses, timeout: 60, token: tokens && token });

function token({ rejected }) {
  say("sign_in", rejected ? "again" : "first");
  if (rejected && hangs) return gateOpens();
  return tokens.shift() ?? Promise.reject(Object.assign(new Error("no more tokens"), { code: "unauthorized" }));
}

async function gateOpens() {
  while (!existsSync(gate)) await sleep(20);
}

const verbs = {
  query: async () => say("result", await client.query(name, args, options)),
  command: async () => say("result", await client.command(name, args, options)),
  async resend() {
    for (let i = 0, key = options?.key; i < times; i++) {
      say("outcome", await client.command(name, args, { key }).catch(error => {
        key = error.key ?? key;
        return error.code + (error.outcomeUnknown ? "?" : "");
      }));
    }
  },
  async series() {
    const failure = ({ code, key, outcomeUnknown }) => ({ code, key, outcome_unknown: outcomeUnknown });
    const call = ([kind, name, args, more]) => client[kind](name, args, { ...options, ...more }).catch(failure);
    for (const { calls, times = 1, rounds = 1, gate } of args) {
      if (gate) await gateOpens();
      const outcomes = [], list = Array(times).fill(calls).flat();
      for (let i = 0; i < rounds; i++) outcomes.push(...await Promise.all(list.map(call)));
      say("outcomes", outcomes);
    }
  },
  return: async () => say("result", await client.query(name, await client.query(name, args))),
  async values() {
    for (const source of args) {
      const value = eval(source);
      try {
        say("value", await client.query("describe", await client.query("echo", { value })));
      } catch (error) {
        say("value", error.code ?? "not sent");
      }
    }
  },
  suspend() {
    const now = Date.now;
    Date.now = () => now() + existsSync(gate) * 86_400_000;
    return this.command();
  },
  async repeat() {
    while (!existsSync(gate)) say("result", await client.command(name, args));
  },
  live: () => new Promise((_, fail) => client.live(name, args, result => say("result", result), fail)),
  async feed() {
    for await (const { row, cursor } of client.feed(name, args, options)) {
      say("row", [row.n, cursor, "_index" in row || "_number" in row || "_epoch" in row]);
    }
  },
  async changes() {
    for await (const { row, cursor } of client.feed(name, args, options)) say("change", [row, cursor]);
  },
  async lock() {
    const lock = await client.lock(name, { ...options, onLost: error => say("lost", error.code) });
    say("token", lock.token);
    while (await lock.sleep(0.02) && (closes || !existsSync(gate)));
    if (lock.held()) say("released", await lock.release());
  },
  async lease() {
    const lease = await client.lease({ ...options, onLost: error => say("lost", error.code) });
    if (args) await lease.put(args.put, 2).then(() => lease.delete(args.delete));
    say("id", lease.id);
    for (let last; await lease.sleep(0.02) && (closes || !existsSync(gate));) {
      const state = lease.confirmed() ? "confirmed" : "unconfirmed";
      if (state !== last) say(last = state);
    }
    if (lease.held()) say("released", await lease.release());
    await lease.put(name, 3);
  },
  async leases() {
    const leases = [], onLost = error => say("lost", error.message);
    for (const ttl of args) leases.push(await client.lease({ ttl, onLost }));
    say("ids", leases.map(lease => lease.id));
  },
  async worker() {
    const worker = client.worker({ [name]: action }, options);
    async function action(input, call) {
      if (input.stop) worker.stop();
      say("began", call.key);
      while (input.wait && !existsSync(gate)) {
        if (input.quit === "returns" && call.signal.aborted) return true;
        if (input.quit === "rejects" && call.cancelled()) throw new Rejection("gave_up");
        if (!input.quit && call.cancelled()) throw say("cancelled");
        if (!input.blocks) await sleep(20);
      }
      if (input.reject) throw new Rejection(input.reject, { detail: 7 });
      if (input.ask && call.attempt === 1) await client.command("reject", input.ask);
      if (call.attempt <= input.fail) throw Object.assign(new Error("broken"), { code: "ECONNRESET" });
      if (input.unprintable) throw Object.create(null);
      if (input.garbled) throw new Error("garbled" + "😀".repeat(600));
      if (input.depth) return JSON.parse("[".repeat(input.depth) + "]".repeat(input.depth));
      if (input.echo) return input.echo;
      if (input.tag) return { $bytes: input.tag };
      if (input.bits) return 1n << BigInt(input.bits);
      if (input.set) return new Set([1]);
      if (input.nan) return NaN;
      if (input.cycle) return input.cycle = input;
      return input.size ? "x".repeat(input.size) : call.attempt;
    }
    await worker.run();
  },
};

if (closes) gateOpens().then(client.close);
verbs[verb]().then(() => twice && gateOpens().then(verbs[verb])).catch(error => {
  const { code, status, key, cursor, detail, outcomeUnknown } = error;
  if (!code) throw error;
  say("error", { code, status, key, cursor, detail, outcome_unknown: outcomeUnknown });
});
