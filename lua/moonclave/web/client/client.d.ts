// The types of /v1/client.js. Each node serves them at /v1/client.d.ts.

/** What the cluster or the app has rejected. An app's own error keeps all its fields. */
export class MoonclaveError extends Error {
  /** One of the codes in /docs/http, the app's own code, or "network" if no node has answered. */
  code: string;
  /** The status of the HTTP answer, if there was one. */
  status?: number;
  /** The command may have been done. Send it again with `key` within five minutes, and it is done once. */
  maybeDone?: boolean;
  key?: string;
  [field: string]: unknown;
}

export interface Options {
  /** The nodes, as "https://host:port" or "host:port", tried in turn. Default: where the module was loaded from. */
  addresses?: string | string[];
  /**
   * Sent as `Authorization: Bearer`. A function is called before the first request, and with `rejected` after a 401.
   * It may also renew a cookie, and return nothing.
   */
  token?: string | ((reason: { rejected: boolean }) => string | void | Promise<string | void>);
  /** Sends cookies to other origins too, which api.cors must allow. The page's own origin always gets them. */
  cookies?: boolean;
  /** For how many seconds a command or query is tried: 30 by default, and at most 240. */
  timeout?: number;
  /** Is told whether the live queries are being served, and why not. The client connects again by itself. */
  onStatus?: (connected: boolean, error?: Error) => void;
}

export interface CallOptions {
  timeout?: number;
  signal?: AbortSignal;
}

/** Arguments and results are JSON. An integer that a Number cannot hold is a BigInt. */
export interface Client {
  /** Does a command once, also through retries and failovers. Without a key, a random one is used. */
  command<Result = any>(name: string, args?: unknown, options?: CallOptions & { key?: string }): Promise<Result>;
  /** Asks a query. Its result includes every command that has returned before. */
  query<Result = any>(name: string, args?: unknown, options?: CallOptions): Promise<Result>;
  /**
   * Calls onResult with the query's result, and again whenever that changes, but never with an older one.
   * onError gets the query's own errors, after which it goes on, and the rejection that ends it, such as "forbidden".
   * Returns the function that ends it.
   */
  live<Result = any>(name: string, args: unknown, onResult: (result: Result) => void,
    onError?: (error: MoonclaveError) => void): () => void;
  /** Ends all live queries, and fails the calls that wait. */
  close(): void;
}

export function connect(options?: Options): Client;
