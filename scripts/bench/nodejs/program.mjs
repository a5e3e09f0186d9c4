// A program that keeps calls in flight on one system, and checks each result. Its argument is a
// Task of stores.mjs, with `accounts` and the port `control`, at which ../support/program.lua
// sends it the ORDERS below. It stays alive between measurements, so its code and its connections
// are warm. A failed call or a wrong result ends it with an error.
import assert from "node:assert/strict";
import { randomBytes } from "node:crypto";
import { createServer } from "node:http";
import process from "node:process";
import { json } from "node:stream/consumers";
import { STORES } from "./stores.mjs";

const OPENING_CENTS = 1_000_000_000, VALUE_BYTES = 16_000, ENTRIES = 1000;

const task = JSON.parse(process.argv[2]);
const store = await STORES[task.system](task);

// Each caller has its own accounts and its own key. So the program knows every result beforehand,
// and no system has to wait for a lock or to repeat a transaction.
const balances = new Int32Array(task.accounts + 1).fill(OPENING_CENTS);
const values = [0, 1].map(() => randomBytes(VALUE_BYTES / 2).toString("hex"));
/** @type {number[]} the position in `values` of each caller's stored value */
const stored = [];
let entries = 0;

/** @type {(count: number) => number} */
const below = count => Math.floor(Math.random() * count);

/**
 * Returns two different accounts of a caller.
 * @type {(caller: number, callers: number) => [number, number]}
 */
function twoAccounts(caller, callers) {
  const count = Math.floor(task.accounts / callers), first = below(count);
  return [1 + caller * count + first, 1 + caller * count + (first + 1 + below(count - 1)) % count];
}

/** @type {Record<string, (caller: number, callers: number) => Promise<void>>} */
const OPERATIONS = {
  async transfer(caller, callers) {
    const [from, to] = twoAccounts(caller, callers), cents = 1 + below(100);
    balances[to] += cents;
    assert.equal(await store.transfer(from, to, cents), balances[from] -= cents);
  },
  async read() {
    const id = 1 + below(task.accounts);
    assert.equal(await store.balance(id), balances[id]);
  },
  async put(caller) {
    stored[caller] = stored[caller] ? 0 : 1;
    await store.put("k" + caller, values[stored[caller]]);
  },
  async get(caller, callers) {
    if (stored[caller] === undefined) await OPERATIONS.put(caller, callers);
    assert(await store.get("k" + caller) === values[stored[caller]], "a get returned a wrong value");
  },
  async post(caller, callers) {
    const list = Array.from({ length: ENTRIES }, () => {
      const [from, to] = twoAccounts(caller, callers), cents = 1 + below(100);
      balances[from] -= cents;
      balances[to] += cents;
      return { id: ++entries, from, to, cents };
    });
    assert.deepEqual(await store.post?.(list), list.map(() => "ok"));
  },
};

let calls = 0, left = 0, awaited = -1, reached = () => {};
/** @type {Promise<unknown>} */
let running = Promise.resolve();

/**
 * Lets each caller make one call after another, until `left` is used up. Returns when each caller
 * has had a result.
 * @type {(operation: string, callers: number) => Promise<unknown>}
 */
function start(operation, callers) {
  assert(task.accounts >= 2 * callers, "each caller needs two accounts");
  const operate = OPERATIONS[operation];
  const firsts = Array.from({ length: callers }, (_, caller) => operate(caller, callers));
  running = Promise.all(firsts.map(async (first, caller) => {
    await first;
    for (;;) {
      if (++calls === awaited) reached();
      if (left-- <= 0) return;
      await operate(caller, callers);
    }
  }));
  return Promise.all(firsts);
}

/** @type {Record<string, (order: any) => Promise<unknown>>} */
const ORDERS = {
  open: () => store.open(task.accounts, OPENING_CENTS),
  start({ operation, callers }) {
    left = Infinity;
    return start(operation, callers);
  },
  stop() {
    left = 0;
    return running;
  },
  run({ operation, callers, count }) {
    left = count - callers;
    return start(operation, callers).then(() => running);
  },
  async report() {},
  // The calls in flight may end in waves, so a measurement must cover a whole number of those.
  lap({ since, callers }) {
    awaited = calls + callers - (calls - since) % callers;
    return new Promise(resolve => reached = () => resolve(undefined));
  },
  async verify() {
    const found = await store.balances();
    const total = found.reduce((sum, cents) => sum + cents, 0);
    assert.equal(total, task.accounts * OPENING_CENTS, "the sum of the balances is wrong");
    assert(found.every((cents, i) => cents === balances[i + 1]), "a transfer was lost or repeated");
  },
};

// Each response has the calls that have ended so far, the processor time, and the time.
createServer(async (request, response) => {
  await ORDERS[String(request.url).slice(1)](await json(request));
  const { user, system } = process.cpuUsage();
  response.end(JSON.stringify({ calls, us: user + system, seconds: performance.now() / 1000 }));
}).listen(task.control, "127.0.0.1");
