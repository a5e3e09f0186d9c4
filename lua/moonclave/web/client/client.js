// The client of a Moonclave app, for browsers and Node.js. Each node serves it at /v1/client.js.
// client.d.ts documents its functions, and /docs/users shows how to use them.
/* @ts-self-types="./client.d.ts" */

const ATTEMPT_MS = 10_000; // a node answers within its request_timeout_ms, which is 5 s by default
const SILENCE_MS = 35_000; // a stream without results has a comment every 15 s
const TIMEOUT_S_MAX = 240; // the cluster keeps an idempotency key for at least five minutes
const NOT_DONE = ["unavailable", "not_leader", "shutting_down", "overloaded", "disk_full"];
const MAYBE_DONE = ["timeout", "commit_unknown", "network"];

export class MoonclaveError extends Error {
  name = "MoonclaveError";
  constructor(fields) {
    super(fields.message);
    Object.assign(this, fields);
  }
}

// An app may use the same codes for its own rejections, which then have the status 409.
const isTransient = ({ code, status = 503 }) =>
  (status === 429 || status > 500) && (NOT_DONE.includes(code) || MAYBE_DONE.includes(code));
const networkError = cause => new MoonclaveError({ code: "network", message: `no answer: ${cause.message}`, cause });
const randomText = () => crypto.getRandomValues(new Uint32Array(4)).join("-");

// Integers that a Number cannot hold are BigInts. They pass JSON's functions as strings with this prefix.
const BIG = randomText() + ":";

const stringify = value => JSON.stringify(value, (_, item) => typeof item === "bigint" ? BIG + item : item)
  .replace(new RegExp(`"${BIG}(-?\\d+)"`, "g"), "$1");

function parse(text) {
  if (!/\d{16}/.test(text)) return JSON.parse(text);
  const marked = text.replace(/"[^"\\]*(?:\\.[^"\\]*)*"|[-+.\de]+/gi, part =>
    /^-?\d+$/.test(part) && !Number.isSafeInteger(Number(part)) ? `"${BIG}${part}"` : part);
  return JSON.parse(marked, (_, item) => item?.startsWith?.(BIG) ? BigInt(item.slice(BIG.length)) : item);
}

async function errorOf(response) {
  const { status } = response, fields = await response.text().then(parse).then(body => body.error).catch(() => null);
  const code = status > 500 ? "network" : "internal"; // without JSON, the answer is that of a proxy
  return new MoonclaveError({ code, message: `the answer has the status ${status}`, ...fields, status });
}

// Waits longer after each failure, for a random time, so that clients do not return all at once.
// The node may ask for a longer wait.
const pause = (failures, signal, { retry_after_ms = 0 }) => new Promise(resume => {
  const end = () => {
    clearTimeout(timer);
    signal.removeEventListener("abort", end);
    resume();
  };
  const ms = retry_after_ms + Math.min(25 * 2 ** failures, 2000) * (0.5 + Math.random());
  const timer = setTimeout(end, signal.aborted ? 0 : ms);
  signal.addEventListener("abort", end);
});

// Makes a signal that is aborted after `ms`, or with one of `others`. Timers stand still while a computer sleeps, so
// isOver() also reads the clock. Otherwise a command could be sent again after the cluster has forgotten its key.
function timeLimit(ms, others) {
  const own = new AbortController(), signal = AbortSignal.any([own.signal, ...others]), endsAt = Date.now() + ms;
  const end = () => own.abort(new DOMException("the call's time has run out", "TimeoutError"));
  const timer = setTimeout(end, ms);
  return {
    signal,
    aborted: new Promise(resume => signal.aborted ? resume() : signal.addEventListener("abort", resume)),
    isOver() {
      if (Date.now() >= endsAt) end();
      return signal.aborted;
    },
    close() {
      clearTimeout(timer);
      own.abort();
    },
  };
}

// Yields the server-sent events of a node, each as { id, event, data }. A comment has none of these fields.
async function* eventsOf(body, onBytes) {
  const reader = body.pipeThrough(new TextDecoderStream()).getReader();
  for (let rest = "", piece; !(piece = await reader.read()).done;) {
    onBytes();
    rest += piece.value;
    if (!piece.value.includes("\n")) continue;
    const events = rest.split("\n\n");
    rest = events.pop();
    for (const text of events) {
      yield Object.fromEntries(text.split("\n").map(line => line.match(/^(\w*):? ?(.*)/s).slice(1)));
    }
  }
}

export function connect({ addresses, token, cookies = false, timeout = 30, onStatus } = {}) {
  const urls = [addresses ?? (import.meta.url.startsWith("http") ? new URL("..", import.meta.url).href : origin)].flat()
    .map(address => (address.includes("://") ? address : "http://" + address).replace(/\/$/, ""));
  if (urls.length === 0) throw new TypeError("connect needs at least one address");
  const closing = new AbortController();
  let turn = 0; // urls[turn % urls.length] is asked next
  let signedIn; // a promise of the current token

  // Returns a promise of a token. All requests that were rejected with the token `stale` share one new sign-in.
  function signIn(stale) {
    if (signedIn && signedIn !== stale) return signedIn;
    const asked = (async () => typeof token === "function" ? token({ rejected: !!stale }) : token)();
    asked.catch(() => { if (signedIn === asked) signedIn = undefined; });
    return signedIn = asked;
  }

  // Sends one request, and returns what read(response) makes of a 200. After a transient error, another node is next.
  async function send({ path, body, key, bearer, signal }, read) {
    const asked = turn, headers = { "content-type": "application/json" };
    if (bearer) headers.authorization = "Bearer " + bearer;
    if (key) headers["idempotency-key"] = key;
    const request = new Request(urls[asked % urls.length] + path,
      { method: "POST", body, headers, credentials: cookies ? "include" : "same-origin" });
    const attempt = new AbortController(), abort = () => attempt.abort(signal.reason);
    let timer;
    const allow = ms => {
      clearTimeout(timer);
      timer = setTimeout(() => attempt.abort(new Error("the node is silent")), ms);
    };
    signal.throwIfAborted();
    signal.addEventListener("abort", abort);
    allow(ATTEMPT_MS);
    try {
      const response = await fetch(request, { signal: attempt.signal });
      if (response.status !== 200) throw await errorOf(response);
      return await read(response, allow);
    } catch (cause) {
      const error = cause instanceof MoonclaveError ? cause : networkError(cause);
      if (isTransient(error) && turn === asked && !signal.aborted) turn++;
      throw error;
    } finally {
      clearTimeout(timer);
      signal.removeEventListener("abort", abort);
      attempt.abort();
    }
  }

  // ---- commands and queries ----

  async function call(path, args, key, options) {
    const seconds = options.timeout ?? timeout, body = stringify(args ?? {});
    if (!(seconds > 0 && seconds <= TIMEOUT_S_MAX)) throw new RangeError(`timeout is up to ${TIMEOUT_S_MAX} seconds`);
    const limit = timeLimit(seconds * 1000, [closing.signal, options.signal ?? []].flat());
    return retry({ path, body, key }, limit).finally(limit.close);
  }

  async function retry({ path, body, key }, { signal, aborted, isOver }) {
    let used = signIn(), renewed = false, maybeDone = false;
    for (let failures = 0; ; failures++) {
      try {
        const bearer = await Promise.race([used, aborted]);
        if (isOver()) throw signal.reason;
        return await send({ path, body, key, bearer, signal }, response => response.text().then(parse));
      } catch (error) {
        maybeDone ||= key !== undefined && (isTransient(error) ? MAYBE_DONE.includes(error.code)
          : error.code === "internal");
        if (error.status === 401 && typeof token === "function" && !renewed) {
          [used, renewed] = [signIn(used), true];
          continue;
        }
        if (error instanceof MoonclaveError && isTransient(error)) {
          await pause(failures, signal, error);
          if (!isOver()) continue;
        }
        // These rejections come before the node looks at the key, so they say nothing about an earlier attempt.
        const isOutcome = error.status && !isTransient(error) && ![401, 403, 408, 429].includes(error.status) &&
          (error.status < 500 || error.code === "command_failed");
        if (!maybeDone || isOutcome) throw error;
        throw new MoonclaveError({ code: "timeout", key, maybeDone, cause: error,
          message: `the command may or may not have been done (${error.message}): send it again with its key` });
      }
    }
  }

  // ---- live queries ----

  // One stream carries all of them. When the set changes, another stream takes over, and the tags tell the node which
  // results the client has. A node never answers a tag with an older result.
  const queries = new Set();
  let following, restarting, connected;

  function setConnected(value, error) {
    if (value !== connected || error) queueMicrotask(() => onStatus?.(value, error));
    connected = value;
  }

  // The app's functions run outside the stream's loop, which their errors would otherwise end.
  function notify(query, listener, value) {
    queueMicrotask(() => query.wanted && !closing.signal.aborted && listener(value));
  }

  function end(query, error) {
    queries.delete(query);
    notify(query, query.onError, error);
    if (queries.size === 0) following.abort();
  }

  // Returns when the node wants to check the user again, and throws at any other end. Calls onAlive() when the node
  // shows that it serves the queries.
  function stream(bearer, signal, onAlive) {
    const list = [...queries], body = stringify(list.map(query => query.request));
    return send({ path: "/v1/live", body, bearer, signal }, async (response, allow) => {
      let why = { code: "network", message: "the node has ended the stream" };
      allow(SILENCE_MS);
      for await (const { id, event, data, retry, "": comment } of eventsOf(response.body, () => allow(SILENCE_MS))) {
        signal.throwIfAborted();
        if (retry === "100") return;
        if (comment) setConnected(false, new MoonclaveError(why = parse(comment)));
        else if (data !== undefined && id === undefined) throw new MoonclaveError({ ...parse(data), status: 401 });
        else if (comment === "" || id !== undefined) onAlive();
        if (id === undefined) continue;
        const [position, tag] = id.split("/"), query = list[position];
        query.request.after = tag;
        if (!event) notify(query, query.onResult, parse(data));
        else if (tag) notify(query, query.onError, new MoonclaveError(parse(data)));
        else end(query, new MoonclaveError(parse(data)));
      }
      throw new MoonclaveError({ ...why, code: isTransient(why) ? why.code : "unavailable" });
    });
  }

  async function follow(signal) {
    for (let failures = 0, renewed = false; !signal.aborted; failures++) {
      const used = signIn();
      try {
        await stream(await used, signal, () => {
          [failures, renewed] = [0, false];
          setConnected(true);
        });
      } catch (error) {
        if (signal.aborted) return;
        setConnected(false, error);
        if (error.status === 401 && typeof token === "function" && !renewed) {
          renewed = true;
          signIn(used);
        } else if (error.status < 500 && error.status !== 429) {
          for (const query of queries) end(query, error);
        }
        await pause(failures, signal, error);
      }
    }
  }

  // Changes that come together, as when a page is drawn, cost one new stream.
  function restart() {
    restarting ??= setTimeout(() => {
      restarting = undefined;
      following?.abort();
      following = new AbortController();
      if (queries.size > 0 && !closing.signal.aborted) follow(following.signal);
    });
  }

  // A browser keeps a page that was left, for its Back button. Its stream would keep one of the six connections.
  globalThis.addEventListener?.("pagehide", () => following?.abort(), { signal: closing.signal });
  globalThis.addEventListener?.("pageshow", event => event.persisted && restart(), { signal: closing.signal });

  return {
    command: (name, args, options = {}) =>
      call("/v1/command/" + encodeURIComponent(name), args, options.key ?? randomText(), options),
    query: (name, args, options = {}) => call("/v1/query/" + encodeURIComponent(name), args, undefined, options),
    live(name, args, onResult, onError = console.error) {
      if (typeof name !== "string" || typeof onResult !== "function") {
        throw new TypeError("live takes a name, arguments, and a function for the results");
      }
      closing.signal.throwIfAborted();
      const request = { query: name, arguments: parse(stringify(args ?? {})) };
      const query = { request, onResult, onError, wanted: true };
      queries.add(query);
      restart();
      return () => {
        query.wanted = false;
        if (queries.delete(query)) restart();
      };
    },
    close() {
      closing.abort(new Error("the client is closed"));
      following?.abort();
    },
  };
}
