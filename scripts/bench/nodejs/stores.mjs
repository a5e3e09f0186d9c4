// The same operations on each system, through its usual client for Node.js.
import { readFileSync } from "node:fs";
import { createRequire } from "node:module";
import { pathToFileURL } from "node:url";

/**
 * @typedef {object} Task
 * @property {string} system a key of STORES
 * @property {number} port the port of one node on 127.0.0.1
 * @property {string} [certificate] a file to trust; without it, there is no TLS
 * @property {string} [token] for Moonclave
 * @property {string} [library] the file of Moonclave's client
 *
 * @typedef {{ id: number, from: number, to: number, cents: number }} Entry
 *
 * @typedef {object} Store
 * @property {(count: number, cents: number) => Promise<unknown>} open opens the accounts 1 to count
 * @property {(from: number, to: number, cents: number) => Promise<number>} transfer returns what is left in `from`
 * @property {(id: number) => Promise<number>} balance
 * @property {() => Promise<number[]>} balances in the order of the accounts
 * @property {(key: string, value: string) => Promise<unknown>} put
 * @property {(key: string) => Promise<string>} get
 * @property {(entries: Entry[]) => Promise<string[]>} [post] for the ledger; returns each entry's outcome
 */

// scripts/deps installs the packages of package.json there.
const load = createRequire(new URL("../../../build/nodejs/", import.meta.url));
const HOST = "127.0.0.1";

/** @type {(task: Task) => Buffer | undefined} */
const authorityOf = ({ certificate }) => certificate ? readFileSync(certificate) : undefined;

/**
 * The app is ../apps/bank.lua or ../apps/ledger.lua. With `suffix`, the balances are SQL rows.
 * @type {(task: Task, suffix?: string) => Promise<Store>}
 */
async function moonclave({ port, certificate, token, library = "" }, suffix = "") {
  const { connect } = await import(pathToFileURL(library).href);
  const client = connect({ addresses: `${certificate ? "https" : "http"}://${HOST}:${port}`, token });
  const [transfer, balance, balances] = ["transfer", "balance", "balances"].map(name => name + suffix);
  return {
    open: (count, cents) => client.command("open" + suffix, { count, cents }),
    transfer: (from, to, cents) => client.command(transfer, { from, to, cents }),
    balance: id => client.query(balance, { id }),
    balances: () => client.query(balances),
    put: (key, value) => client.command("put", { key, value }),
    get: key => client.query("get", { key }),
    post: transfers => client.command("post", { transfers }),
  };
}

/**
 * The tables and functions are in ../apps/bank.sql or ../apps/ledger.sql. Each call is one round
 * trip with a prepared statement.
 * @type {(task: Task) => Promise<Store>}
 */
async function postgres(task) {
  const { Pool } = load("pg"), ca = authorityOf(task);
  const pool = new Pool({
    host: HOST, port: task.port, user: "postgres", ssl: ca && { ca }, max: 64, idleTimeoutMillis: 0,
  });
  /** @type {(name: string, text: string) => (...values: unknown[]) => Promise<any>} */
  const prepared = (name, text) => async (...values) =>
    (await pool.query({ name, text, values, rowMode: "array" })).rows[0]?.[0];
  const post = prepared("post", "SELECT post($1, $2, $3, $4)");
  return {
    open: prepared("open", "SELECT open($1, $2)"),
    transfer: prepared("transfer", "SELECT transfer($1, $2, $3)"),
    balance: prepared("balance", "SELECT cents FROM accounts WHERE id = $1"),
    balances: prepared("balances", "SELECT balances()"),
    put: prepared("put", "INSERT INTO items VALUES ($1, $2) ON CONFLICT (key) DO UPDATE SET value = $2"),
    get: prepared("get", "SELECT value FROM items WHERE key = $1"),
    post: all => post(all.map(e => e.id), all.map(e => e.from), all.map(e => e.to), all.map(e => e.cents)),
  };
}

const TRANSFER = `
if tonumber(redis.call('GET', KEYS[1])) < tonumber(ARGV[1]) then return redis.error_reply('too_little') end
redis.call('INCRBY', KEYS[2], ARGV[1])
return redis.call('DECRBY', KEYS[1], ARGV[1])`;

/** @type {(count: number) => string[]} */
const accountsUpTo = count => Array.from({ length: count }, (_, i) => "a" + (i + 1));

/** @type {(task: Task) => Promise<Store>} */
async function redis(task) {
  const Valkey = load("iovalkey"), ca = authorityOf(task);
  const client = new Valkey({ host: HOST, port: task.port, tls: ca && { ca }, enableAutoPipelining: true });
  client.defineCommand("transfer", { numberOfKeys: 2, lua: TRANSFER });
  /** @type {string[]} */
  let accounts = [];
  return {
    open: (count, cents) => client.mset((accounts = accountsUpTo(count)).flatMap(key => [key, cents])),
    transfer: (from, to, cents) => client.transfer("a" + from, "a" + to, cents),
    balance: async id => Number(await client.get("a" + id)),
    balances: async () => (await client.mget(accounts)).map(Number),
    put: (key, value) => client.set(key, value),
    get: key => client.get(key),
  };
}

const ETCD_OPERATIONS_MAX = 128; // of one transaction, by default

/** @type {(task: Task) => Promise<Store>} */
async function etcd(task) {
  const { Etcd3 } = load("etcd3"), rootCertificate = authorityOf(task);
  const client = new Etcd3({
    hosts: `${rootCertificate ? "https" : "http"}://${HOST}:${task.port}`,
    credentials: rootCertificate && { rootCertificate },
    // gRPC would name the IP address as the server, which Node.js rejects. This is the certificate's name.
    grpcOptions: rootCertificate && { "grpc.ssl_target_name_override": "bench" },
  });
  /** @type {(key: string, value: number) => object} */
  const write = (key, value) => ({ request_put: { key: Buffer.from(key), value: Buffer.from(String(value)) } });
  /** @type {string[]} */
  let accounts = [];
  return {
    async open(count, cents) {
      accounts = accountsUpTo(count);
      for (let i = 0; i < count; i += ETCD_OPERATIONS_MAX) {
        await client.kv.txn({ success: accounts.slice(i, i + ETCD_OPERATIONS_MAX).map(key => write(key, cents)) });
      }
    },
    // etcd has no scripts. One request reads both balances, and a second one writes both unless either has changed.
    async transfer(from, to, cents) {
      const keys = ["a" + from, "a" + to];
      const reads = keys.map(key => ({ request_range: { key: Buffer.from(key) } }));
      const { responses } = await client.kv.txn({ success: reads });
      const [source, target] = [0, 1].map(i => responses[i].response_range.kvs[0]);
      const left = Number(source.value) - cents;
      if (left < 0) throw new Error("too_little");
      const { succeeded } = await client.kv.txn({
        compare: [source, target]
          .map(({ key, mod_revision }) => ({ key, mod_revision, target: "Mod", result: "Equal" })),
        success: [write(keys[0], left), write(keys[1], Number(target.value) + cents)],
      });
      if (!succeeded) throw new Error("a balance has changed, although no two callers share an account");
      return left;
    },
    balance: id => client.get("a" + id).number(),
    async balances() {
      const all = await client.getAll().prefix("a").numbers();
      return accounts.map(key => all[key]);
    },
    put: (key, value) => client.put(key).value(value).exec(),
    get: key => client.get(key).string(),
  };
}

/** @type {Record<string, (task: Task) => Promise<Store>>} */
export const STORES = { moonclave, moonclave_rows: task => moonclave(task, "_rows"), postgres, redis, etcd };
