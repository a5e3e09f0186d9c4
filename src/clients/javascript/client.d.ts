// The types of the package moonclave. Each node serves them at /v1/client.d.ts.

/** What the cluster or the app has rejected. An app's own error keeps all its fields. */
export class MoonclaveError extends Error {
  /** The app's own code, or one of the codes in /docs/clients and /docs/http. */
  code: string;
  /** The status of the HTTP response, if there was one. */
  status?: number;
  /** The command may have been applied. To find out, send it again with `key`, within five minutes of the first time. */
  outcomeUnknown?: boolean;
  key?: string;
  [field: string]: unknown;
}

/** An action throws this to end its call with an error. Any other exception is temporary or a bug, and is retried. */
export class Rejection extends Error {
  constructor(code: string, fields?: { message?: string; [field: string]: unknown });
}

export interface Options {
  /** The nodes, as "https://host:port" or "host:port", tried in turn. Default: where the module was loaded from. */
  addresses?: string | string[];
  /**
   * Sent as `Authorization: Bearer`. A function is called before the first request, and with `rejected` after a 401.
   * It may also renew a cookie, and return nothing. The default in Node.js is the variable MOONCLAVE_TOKEN.
   */
  token?: string | ((reason: { rejected: boolean }) => string | void | Promise<string | void>);
  /** Sends cookies to other origins too, which api.cors must allow. The page's own origin always gets them. */
  cookies?: boolean;
  /** For how many seconds a command or query is tried: 30 by default, and at most 150 for a command. */
  timeout?: number;
  /** Is told whether the live queries are being served, and why not. The client connects again by itself. */
  onStatus?: (connected: boolean, error?: Error) => void;
  /** Receives the problems that the client handles by itself. The default is console.error. */
  log?: (message: string) => void;
  /**
   * Sends all requests, for example through a proxy, and each address then counts as one node. It must obey `signal`,
   * and must not retry, or an applied command could be reported as "unavailable". By default Node.js uses node:http,
   * and others the global fetch. With this option, each call is a request of its own, and each command has a key.
   */
  fetch?: (url: string, options: RequestInit) => Promise<Response>;
}

export interface CallOptions {
  timeout?: number;
  /**
   * Ends the call with the signal's reason. A command that may have been applied, because it was sent or its key is
   * unsettled, fails with "timeout", `outcomeUnknown` and `key` instead. Once a call was sent, AbortSignal.timeout acts
   * like `timeout`.
   */
  signal?: AbortSignal;
}

export interface LockOptions {
  /** The length of the lease in seconds: 10 by default. */
  ttl?: number;
  /** For how many seconds to wait for another holder before failing with "held". By default there is no limit. */
  wait?: number;
  /** A label for this program, to which a random suffix is added. */
  owner?: string;
  /** The name under which the app uses moonclave.locks: "locks" by default. */
  module?: string;
  /** Called once if the lock is lost. If the cluster is unreachable, a fifth of the lease then remains. */
  onLost?: (error: MoonclaveError) => void;
  /** Ends the wait for the lock. */
  signal?: AbortSignal;
}

export interface Lock {
  /** The fencing token, which is higher than that of every earlier holder. */
  readonly token: number;
  readonly owner: string;
  /** Aborted when the lock is lost or released. */
  readonly signal: AbortSignal;
  /** Reads the clock, so it is correct even after the program was suspended. Once false, it stays false. */
  held(): boolean;
  /** Waits for so many seconds, or until the lock is lost. Returns held(). */
  sleep(seconds: number): Promise<boolean>;
  /** Stops renewing. Returns whether the cluster has confirmed the release; otherwise the lease expires. */
  release(): Promise<boolean>;
}

export interface LeaseOptions {
  /** The length of the lease in seconds: 10 by default. */
  ttl?: number;
  /** Values, by name, that begin and end with the lease. */
  values?: Record<string, unknown>;
  /** The name under which the app uses moonclave.leases: "leases" by default. */
  module?: string;
  /** Called once if the lease is lost. It is not called merely because the cluster is unreachable. */
  onLost?: (error: MoonclaveError) => void;
  /** Ends the wait for the grant. */
  signal?: AbortSignal;
}

export interface Lease {
  readonly id: number;
  /** Aborted when the lease is lost or released. */
  readonly signal: AbortSignal;
  /** True until the lease is known to be lost, or is released. Once false, it stays false. */
  held(): boolean;
  /** True if the lease is held, and was renewed so recently that it cannot have expired. It can become true again. */
  confirmed(): boolean;
  /** Waits for so many seconds, or until the lease is lost. Returns held(). */
  sleep(seconds: number): Promise<boolean>;
  /** Sets a value that ends with the lease. Fails with "lease_lost", or with "held" if another caller has the name. */
  put(name: string, value: unknown): Promise<void>;
  /** Deletes a value of the lease. Fails with "lease_lost" if held() is false. */
  delete(name: string): Promise<void>;
  /** Stops renewing. Returns whether the cluster has confirmed the release; otherwise the lease expires. */
  release(): Promise<boolean>;
}

/** One attempt to run an action. */
export interface Call {
  /** The same in all attempts. Pass it to other services as an idempotency key. */
  readonly key: string;
  /** The id of the workflow or job. */
  readonly id: string | number;
  readonly action: string;
  /** Counts from 1. */
  readonly attempt: number;
  /** The number of earlier attempts that failed. */
  readonly failures: number;
  /** Aborted when the action should stop. The outcome of an action that has read this property is then ignored. */
  readonly signal: AbortSignal;
  cancelled(): boolean;
}

export interface WorkerOptions {
  /** The name under which the app uses its workflows or queue: "flows" by default. A queue's action is named "job". */
  module?: string;
  /** How many actions run at a time: 16 by default, and at most 500. */
  concurrency?: number;
  /** The length of leases in seconds. The default is the action's lease_ms. */
  lease?: number;
  /** For how many seconds actions may continue after stop(): 10 by default. */
  grace?: number;
}

export interface Worker {
  /** Runs actions until the worker has stopped. Fails for an error that no retry can fix, such as "forbidden". */
  run(): Promise<void>;
  /** Takes no more calls. run() ends when the running actions have been reported. */
  stop(): void;
}

/**
 * Arguments and results are JSON. An integer that a Number cannot hold is a BigInt. A Uint8Array, Buffer, DataView
 * or ArrayBuffer is sent as a string of its bytes, and a string that is not UTF-8 is received as `{ $bytes: BASE64 }`.
 * Only such an object from a result is sent back as bytes. Any other object arrives as it is.
 *
 * In Node.js, commands and queries that begin in the same iteration of the event loop share requests, unless the token
 * is a user's. Each keeps its own result, time limit and signal, and none waits for another.
 */
export interface Client {
  /** Applies a command once, also through retries and failovers. Without a key, the client makes its own. */
  command<Result = any>(name: string, args?: unknown, options?: CallOptions & { key?: string }): Promise<Result>;
  /** Runs a query. Its result includes every command that has returned before. */
  query<Result = any>(name: string, args?: unknown,
    options?: CallOptions & { consistency?: "linearizable" | "lease" | "stale" }): Promise<Result>;
  /**
   * Calls onResult with the query's result, and again whenever that changes, but never with an older one.
   * onError gets the query's own errors, after which it continues, and the rejection that ends it, such as "forbidden".
   * Returns the function that ends it.
   */
  live<Result = any>(name: string, args: unknown, onResult: (result: Result) => void,
    onError?: (error: MoonclaveError) => void): () => void;
  /**
   * Yields each row of a feed after `cursor` once and in order, and then waits for new rows, also through outages.
   * Fails with "cursor_invalid" after a restore, and with "cursor_expired" if unread rows or deletions have expired.
   * If the feed reports deletions, those have `_deleted: true`, and only the columns of the key.
   */
  feed<Row = any>(name: string, args?: object,
    options?: { cursor?: string | null; signal?: AbortSignal }): AsyncGenerator<{ row: Row; cursor: string }, void>;
  /** Waits for a lock, and renews its lease until it is released or lost. */
  lock(name: string, options?: LockOptions): Promise<Lock>;
  /** Takes a lease, and renews it until it is released or lost, also through outages. */
  lease(options?: LeaseOptions): Promise<Lease>;
  /** Creates a worker that runs these functions, by the names of their actions. */
  worker(actions: Record<string, (input: any, call: Call) => unknown>, options?: WorkerOptions): Worker;
  /** Ends all live queries. Pending requests, feeds and workers fail with "closed", and locks and leases are lost. */
  close(): void;
}

/** The form of the interface App, which `moonclave types` generates. */
export interface AppTypes {
  commands: Record<string, { args?: unknown; result: unknown }>;
  queries: Record<string, { args?: unknown; result: unknown }>;
  feeds: Record<string, { args?: unknown; row: unknown }>;
}

/** The parameters after the name. The arguments may be omitted if none of them is required. */
type Rest<Declared extends { args?: unknown }, Method extends "command" | "query" | "feed"> =
  undefined extends Declared["args"]
    ? [args?: Declared["args"], options?: Parameters<Client[Method]>[2]]
    : [args: Declared["args"], options?: Parameters<Client[Method]>[2]];

/** A client that accepts only the names and arguments of one app. */
export interface TypedClient<App extends AppTypes> extends Omit<Client, "command" | "query" | "live" | "feed"> {
  /** See {@link Client.command}. */
  command<Name extends keyof App["commands"]>(name: Name,
    ...rest: Rest<App["commands"][Name], "command">): Promise<App["commands"][Name]["result"]>;
  /** See {@link Client.query}. */
  query<Name extends keyof App["queries"]>(name: Name,
    ...rest: Rest<App["queries"][Name], "query">): Promise<App["queries"][Name]["result"]>;
  /** See {@link Client.live}. */
  live<Name extends keyof App["queries"]>(name: Name, args: App["queries"][Name]["args"],
    onResult: (result: App["queries"][Name]["result"]) => void, onError?: (error: MoonclaveError) => void): () => void;
  /** See {@link Client.feed}. */
  feed<Name extends keyof App["feeds"]>(name: Name, ...rest: Rest<App["feeds"][Name], "feed">):
    AsyncGenerator<{ row: App["feeds"][Name]["row"]; cursor: string }, void>;
}

/** Creates a client. With the App that `moonclave types` generates, names, arguments and results have types. */
export function connect<App = unknown>(options?: Options):
  unknown extends App ? Client : App extends AppTypes ? TypedClient<App> : never;
