// The cases of gathering_spec.lua. Each has its own client, and its own proxy in front of one real node.
import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { once } from "node:events";
import http from "node:http";
import { text } from "node:stream/consumers";
import { describe, test } from "node:test";
import { promisify } from "node:util";
import { connect } from "../../../src/clients/javascript/client.js";

const { port, tokens, operate, backup } = JSON.parse(process.argv[2]);
const MODULE = import.meta.resolve("../../../src/clients/javascript/client.js");

const run = promisify(execFile);
const moonclave = (...words) => run(operate[0], [...words, ...operate.slice(1)]);
const times = (count, make) => Array.from({ length: count }, (_, i) => make(i));
const all = (count, make) => Promise.all(times(count, make));
const sorted = numbers => numbers.toSorted((a, b) => a - b);
const from = (first, count) => times(count, i => first + i);
const failure = promise => promise.then(result => assert.fail(`the call has returned ${result}`), error => error);
const error = (status, code) => ({ status, body: JSON.stringify({ error: { code, message: code } }) });
const until = async condition => { while (!await condition()) await new Promise(resume => setTimeout(resume, 5)); };

async function askNode(method, path, body, headers = { authorization: "Bearer " + tokens.shop }) {
  const [response] = await once(http.request({ host: "127.0.0.1", port, method, path, headers }).end(body), "response");
  return { status: response.statusCode, body: await text(response) };
}

const metric = async name => Number((await askNode("GET", "/metrics")).body.match(`\n\\w*_${name}(?:{.*})? (.*)`)[1]);

// `requests` lists the requests with calls, and `openings` those for sessions. Each function in `faults` handles one of
// the former in place of the node. It returns the response, false to close the connection, or nothing to keep it open.
async function startProxy(t) {
  const proxy = { requests: [], openings: [], faults: [] };
  const server = http.createServer(async (incoming, response) => {
    const { method, url, headers } = incoming, body = await text(incoming);
    const request = { url, headers, body, response, forward: () => askNode(method, url, body, headers) };
    if (url.startsWith("/v1/command/$calls")) request.lines = body.trimEnd().split("\n").map(line => JSON.parse(line));
    const isOpening = url.startsWith("/v1/sessions"), isCall = method === "POST" && !isOpening;
    if (isOpening || isCall) proxy[isCall ? "requests" : "openings"].push(request);

    const fault = isCall ? proxy.faults.shift() : isOpening && proxy.onOpening;
    const answer = await (fault || request.forward)(request);
    if (answer === false) response.destroy();
    else if (answer) response.writeHead(answer.status).end(answer.body);
    request.isAnswered = true;
  }).listen(0, "127.0.0.1");
  await once(server, "listening");
  t.after(() => server.close().closeAllConnections());
  // Returns the number of calls in each request since the last time. That of a single request is "alone".
  proxy.sizes = () => proxy.requests.splice(0).map(({ lines }) => lines?.length ?? "alone");
  return Object.assign(proxy, { address: `127.0.0.1:${server.address().port}` });
}

// The commands `add` of a case count up from 1, so their results show whether each was applied once.
async function start(t, options = {}) {
  const proxy = await startProxy(t), name = crypto.randomUUID();
  const client = connect({ addresses: proxy.address, token: tokens.shop, ...options });
  t.after(client.close);
  const add = (options, more) => client.command("add", { name, ...more }, options);
  const count = () => client.query("count", { name });
  const echo = (value, options) => client.query("echo", { value }, options);
  return { proxy, client, name, add, count, echo };
}

// Sends other commands until the client has an idle session.
async function startInSession(t, options) {
  const started = await start(t, options), { proxy, client } = started;
  await all(32, () => client.command("add", { name: "other" }));
  await until(() => proxy.openings[0]?.isAnswered);
  await until(() => client.command("add", { name: "other" }).then(() => sessionOf(proxy.requests.at(-1))));
  started.session = sessionOf(proxy.requests.at(-1));
  proxy.sizes();
  return started;
}

const sessionOf = request => request.headers["moonclave-session"];
const closeSession = async id => assert.equal((await askNode("DELETE", "/v1/sessions/" + id)).status, 200);
const lose = request => request.forward().then(() => false);

// Passes on the outcomes at once, except those at these positions. release() passes on the rest.
function withhold(proxy, ...positions) {
  return new Promise(resolve => proxy.faults.push(async ({ forward, response }) => {
    const lines = (await forward()).body.match(/.*\n/g), isHeld = line => positions.includes(JSON.parse(line)[0]);
    response.write(lines.filter(line => !isHeld(line)).join(""));
    resolve({ response, release: () => response.end(lines.filter(isHeld).join("")) });
  }));
}

describe("with this release", () => {
  test("the calls of one iteration share a request, whatever their options, and a lone call has its own", async t => {
    const { proxy, add, echo } = await start(t), { signal } = new AbortController();
    const values = ["grüß\n😀", 2n ** 60n, { $bytes: "aGk=" }, [1.5, 1e16]];
    const [counts, echoes] = await Promise.all([
      Promise.all([add(), add({ signal }), add({ key: "order:17" }), add({ key: 17 }), add({ timeout: 30 })]),
      Promise.all([...values.map(value => echo(value)), echo(1, { consistency: "stale" })]),
    ]);
    assert.deepEqual([sorted(counts), echoes], [from(1, 5), [...values, 1]]);
    assert.deepEqual(proxy.requests[0].lines.at(-1), ["query", "echo", { value: 1 }, "stale"]);
    assert.deepEqual(proxy.sizes(), [10]);

    assert.deepEqual([await add({ key: "order:17" }), await add({ key: "17" })], counts.slice(2, 4));
    assert.match(proxy.requests[0].url, /^\/v1\/command\/add\?timeout=/);
  });

  test("many queries go in two requests if none is in flight, and commands in one", async t => {
    const { proxy, add, echo } = await start(t);
    assert.deepEqual(await all(40, i => echo(i)), from(0, 40));
    assert.deepEqual(proxy.sizes(), [20, 20]);
    await all(40, i => add({ key: "k" + i }));
    assert.deepEqual(proxy.sizes(), [40]);
  });

  test("calls from separate callbacks of one iteration share a request", async t => {
    const { proxy, echo } = await start(t);
    assert.deepEqual(await all(3, i => new Promise(resolve => setImmediate(() => resolve(echo(i))))), from(0, 3));
    assert.deepEqual(proxy.sizes(), [3]);
  });

  test("a call whose name or key needs escapes goes alone, and a short timeout shortens no other", async t => {
    const { proxy, client, add, echo } = await start(t);
    const [missing] = await Promise.all([failure(client.query('a"b')), add({ key: '"é 1"' }), echo(1), echo(2)]);
    assert.equal(missing.code, "no_such_command");
    assert.deepEqual(proxy.sizes().sort(), [2, "alone", "alone"]);

    await all(4, i => echo(i, { timeout: i % 2 ? 20 : 40 }));
    assert.deepEqual(proxy.requests.map(({ url }) => url.split("=")[1]).sort(), ["4.5", "9"]);
  });

  test("a wrong call gets the error that it gets alone, with its caller's stack, and fails no other", async t => {
    const { proxy, client, add, echo } = await start(t);
    const wrong = [
      () => client.command("missing"),
      () => add({}, { reject: { code: "taken", message: "it is taken", status: 429, by: ["ann"] } }),
      () => echo(1, { consistency: "eventual" }),
      () => echo(NaN),
      () => echo(1, { timeout: -1 }),
      () => echo(1, { key: "k" }),
    ];
    const [together, result] = await Promise.all([Promise.all(wrong.map(call => failure(call()))), add()]);
    assert.deepEqual([result, proxy.sizes()], [1, [4]]);
    for (const [i, call] of wrong.entries()) assert.deepEqual(together[i], await failure(call()));

    const checkout = async () => { await client.command("missing"); };
    assert.match((await failure(checkout())).stack, /at async checkout/);
  });

  test("a slow call delays no other, in its request or a later one", async t => {
    const { proxy, echo } = await start(t), held = withhold(proxy, 0);
    const slow = echo("slow");
    assert.equal(await echo("quick"), "quick");
    assert.deepEqual(await all(2, i => echo(i)), [0, 1]);
    (await held).release();
    assert.deepEqual([await slow, proxy.sizes()], ["slow", [2, 2]]);
  });

  test("an abort ends only its own call", async t => {
    const { proxy, add, echo, count } = await start(t), held = withhold(proxy, 0, 1, 2);
    const control = new AbortController(), { signal } = control, early = new AbortController();
    const unsent = failure(add({ signal: early.signal }));
    const [command, query, other] = [failure(add({ signal })), failure(echo(1, { signal })), echo(2)];
    early.abort("too early");
    const { release } = await held;
    control.abort("enough");
    assert.deepEqual([await unsent, await query], ["too early", "enough"]);
    const { code, outcomeUnknown, key } = await command;
    assert.deepEqual([code, outcomeUnknown], ["timeout", true]);

    release();
    assert.deepEqual([await other, proxy.sizes(), await add({ key }), await count()], [2, [3], 1, 1]);
  });

  test("a request is closed when only aborted calls are left in it", async t => {
    const { proxy, echo } = await start(t), held = withhold(proxy, 0, 1), control = new AbortController();
    const [aborted, other] = [failure(echo(1, { signal: control.signal })), echo(2)], { response } = await held;
    control.abort();
    await aborted;
    response.write("[1,200,2]\n");
    await Promise.all([other, once(response, "close")]);
  });

  test("a timeout ends only its own call, and a closed client ends them all", async t => {
    const { proxy, client, add, echo } = await start(t), held = withhold(proxy, 0, 1, 2, 3);
    const control = new AbortController(), { signal } = control;
    const calls = [add({ signal }), echo(1, { signal }), add(), echo(2)].map(failure);
    const outcomes = async list => (await Promise.all(list)).map(({ code, outcomeUnknown }) => [code, outcomeUnknown]);
    await held;
    control.abort(new DOMException("late", "TimeoutError"));
    assert.deepEqual(await outcomes(calls.slice(0, 2)), [["timeout", true], ["timeout", undefined]]);

    proxy.faults.push(() => {});
    await until(async () => { // a stalled machine may use up the time before the calls are sent
      const seen = await outcomes([add({ timeout: 0.1 }), echo(1, { timeout: 0.1 })].map(failure));
      if (seen[0][0] === "timeout") assert.deepEqual(seen, [["timeout", true], ["timeout", undefined]]);
      return seen[0][0] === "timeout";
    });

    client.close();
    assert.deepEqual(await outcomes(calls.slice(2)), [["timeout", true], ["closed", undefined]]);
  });

  test("a call whose time ends before it is sent is unavailable, unless its key is unsettled", async t => {
    const { proxy, add, echo } = await start(t), key = "ended.7.1", timeout = 0.02;
    proxy.faults.push(() => error(409, "sequence_too_old"));
    await failure(add({ key }));
    const signal = AbortSignal.timeout(0);
    await until(() => signal.aborted);
    const calls = [add({ timeout }), echo(1, { timeout }), add({ timeout, key }),
      add({ timeout, key: "$session.7.1" }), add({ timeout, signal })];
    Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 40); // blocks the event loop
    const errors = await Promise.all(calls.map(failure));
    assert.equal(errors.pop(), signal.reason);
    assert.deepEqual(errors.map(({ code, outcomeUnknown }) => [code, outcomeUnknown]),
      [["unavailable", undefined], ["unavailable", undefined], ["timeout", true], ["timeout", true]]);
    assert.deepEqual(proxy.sizes(), ["alone"]);
  });

  for (const [title, begin] of [["keys", start], ["a session", startInSession]]) {
    test(`commands with ${title} are applied once despite lost, cut and repeated requests`, async t => {
      const { proxy, add, count } = await begin(t);
      const cut = async ({ forward }) => ({ status: 200, body: (await forward()).body.match(/(.*\n){5}.{3}/)[0] });
      const repeat = ({ forward }) => forward().then(forward);
      proxy.faults.push(lose, cut, () => error(503, "unavailable"), () => ({ status: 200, body: "<html>\n" }), repeat);
      assert.deepEqual(sorted(await all(20, () => add())), from(1, 20));
      assert.equal(await count(), 20);
      // A timer may fall due between two that were set together, so the retries need not all share one request.
      assert.ok(proxy.requests.length < 25, "the retries are gathered again");
    });
  }

  test("the calls move on together from a node that is down or has no leader", async t => {
    const [down, leaderless, good] = await all(3, () => startProxy(t));
    const { add } = await start(t, { addresses: [down.address, leaderless.address, good.address] });
    const refusal = (_, position) => `[${position},503,{"code":"not_leader"}]\n`;
    const refuse = ({ lines }) => ({ status: 200, body: lines.map(refusal).join("") });
    down.faults = times(100, () => () => false);
    leaderless.faults = times(100, () => request => request.lines ? refuse(request) : error(503, "not_leader"));
    assert.deepEqual(sorted(await all(100, () => add())), from(1, 100));
    assert.ok(leaderless.requests.length > 0 && good.requests.length < 25);
  });

  test("requests become smaller after one was too large, and a call that is too large fails alone", async t => {
    const { proxy, echo } = await start(t), value = "x".repeat(16_000), burst = () => all(30, () => echo(value));
    const [large, results] = await Promise.all([failure(echo(value.repeat(10))), burst()]);
    assert.deepEqual([large.code, results], ["too_large", times(30, () => value)]);
    proxy.sizes();
    await burst();
    const sizes = proxy.sizes();
    assert.ok(sizes.length <= 15 && sizes.reduce((sum, size) => sum + (size === "alone" ? 1 : size)) === 30, sizes);
  });

  test("all calls share one new token after a 401", async t => {
    const list = [tokens.shop + "0", tokens.shop], { proxy, add } = await start(t, { token: () => list.shift() });
    assert.deepEqual([sorted(await all(5, () => add())), proxy.sizes()], [from(1, 5), [5, 5]]);
  });

  test("users, visitors and programs with their own fetch send single requests with keys", async t => {
    for (const options of [{ token: "ann" }, { fetch: (url, options) => fetch(url, options) }]) {
      const { proxy, add } = await start(t, options);
      assert.deepEqual(sorted(await all(33, () => add())), from(1, 33));
      assert.deepEqual([proxy.sizes(), proxy.openings], [times(33, () => "alone"), []]);
    }

    const visitor = await start(t, { token: ({ rejected }) => rejected ? assert.fail("it must sign in") : undefined });
    for (let i = 0; i < 2; i++) assert.deepEqual(await all(2, i => visitor.echo(i)), [0, 1]);
    assert.deepEqual(visitor.proxy.sizes(), [2, ...times(4, () => "alone")]);

    const { echo } = await start(t), mock = t.mock.method(globalThis, "fetch", async () => Response.json(7));
    assert.deepEqual([await all(2, i => echo(i)), mock.mock.callCount()], [[7, 7], 2]);
  });

  test("commands keep their numbers when they must go alone, because a proxy may have delivered a copy", async t => {
    const { proxy, add, count } = await startInSession(t);
    proxy.faults.push(({ forward }) => forward().then(() => ({ status: 403, body: "denied" })));
    assert.deepEqual([sorted(await all(3, () => add())), await count()], [from(1, 3), 3]);
    assert.deepEqual(proxy.sizes(), [3, ...times(4, () => "alone")]);
  });

  test("a program ends by itself, also with fake timers", async () => {
    const program = `import { mock } from "node:test";
      if (process.argv[1] === "fake") mock.timers.enable();
      const client = (await import("${MODULE}")).connect({ addresses: "127.0.0.1:${port}", token: "${tokens.shop}" });
      const options = { signal: new AbortController().signal, timeout: 86400 };
      for (let i = 0; i < 3; i++) {
        await Promise.all(Array.from({ length: 40 }, () => client.command("add", { name: "other" }, options)));
      }
      console.log(await client.query("echo", { value: "done" }));`;
    for (const timers of ["real", "fake"]) {
      assert.equal((await run("node", ["--input-type=module", "-e", program, timers])).stdout, "done\n");
    }
  });

  test("results that the program has received use no memory in the cluster", async t => {
    const { add } = await startInSession(t);
    const [keys, bytes] = [await metric("idempotency_keys"), await metric("session_bytes")];
    for (let i = 0; i < 3; i++) await all(100, () => add({}, { echo: "x".repeat(500) }));
    for (let i = 0; i < 3; i++) await add();
    assert.equal(await metric("idempotency_keys"), keys);
    assert.ok(await metric("session_bytes") < bytes + 100, "the session keeps only its last reply");
  });

  test("a request has no more commands than the window of its session", async t => {
    const { proxy, add } = await start(t);
    proxy.onOpening = async ({ forward }) => ({ status: 200, body: (await forward()).body.replace(":128", ":4") });
    await until(() => all(32, () => add()).then(() => proxy.requests.some(sessionOf)));
    assert.deepEqual(proxy.requests.find(sessionOf).lines.map(line => line[3]), [4, 5, 6, 7]);
  });

  test("a refusal to open a session fails no command, and is not asked for again", async t => {
    const spare = await startProxy(t), proxy = await startProxy(t);
    const { add } = await start(t, { addresses: [proxy.address, spare.address] });
    proxy.onOpening = () => error(429, "overloaded");
    await all(32, () => add());
    await until(() => proxy.openings[0]?.isAnswered);
    await add();
    for (let i = 0; i < 3; i++) await all(32, () => add());
    assert.deepEqual([await add(), proxy.openings.length, spare.requests], [130, 1, []]);
  });

  test("the key of an unknown outcome finds its reply later, in any client", async t => {
    const { proxy, client, name, session, add, count } = await startInSession(t), held = withhold(proxy, 0);
    const control = new AbortController(), aborted = failure(add({ signal: control.signal }));
    await Promise.all([count(), held]);
    control.abort();
    const { key } = await aborted;
    assert.match(key, RegExp(`^\\$session\\.${session}\\.\\d+$`));
    for (let i = 0; i < 3; i++) await all(100, () => client.command("add", { name: "other" }));

    const other = await start(t), again = () => other.client.command("add", { name }, { key });
    assert.deepEqual([await again(), await all(2, again), await add({ key }), await count()], [1, [1, 1], 1, 1]);
    assert.equal(other.proxy.requests[0].headers["idempotency-key"], undefined);
  });

  test("commands that an ended session has not run continue under keys that every retry finds", async t => {
    const { proxy, session, add, count } = await startInSession(t);
    await closeSession(session);
    const results = await all(3, () => add()), key = `$session.${session}.${proxy.requests[0].lines[0][3]}`;
    assert.deepEqual([sorted(results), await add({ key }), await count()], [from(1, 3), results[0], 3]);
    proxy.sizes();
    await add();
    assert.equal(sessionOf(proxy.requests[0]), undefined);
  });

  test("a command is not sent again if its session has ended between two copies of its request", async t => {
    const { proxy, session, add, count } = await startInSession(t);
    proxy.faults.push(({ forward }) => forward().then(() => closeSession(session)).then(forward));
    const errors = await all(2, () => failure(add()));
    errors.push(await failure(add({ key: errors[0].key })));
    for (const { code, outcomeUnknown, key } of errors) {
      assert.deepEqual([code, outcomeUnknown, key.split(".")[1]], ["sequence_too_old", true, session]);
    }
    assert.equal(await count(), 2);
  });

  test("the app's own session_expired is an ordinary rejection, also after a lost response", async t => {
    const { proxy, session, add } = await startInSession(t);
    proxy.faults.push(lose);
    const { code, outcomeUnknown } = await failure(add({}, { reject: { code: "session_expired", unused: true } }));
    assert.deepEqual([code, outcomeUnknown, await add()], ["session_expired", undefined, 1]);
    assert.deepEqual(proxy.requests.map(sessionOf), times(3, () => session));
  });

  test("under a token with another name, only commands that cannot have been applied continue", async t => {
    for (const isLost of [false, true]) {
      const list = [tokens.shop, tokens.till];
      const { proxy, add, count } = await startInSession(t, { token: () => list.shift() });
      proxy.faults.push(...isLost ? [lose] : [], () => error(401, "unauthorized"));
      if (isLost) assert.equal((await failure(add())).outcomeUnknown, true);
      else assert.deepEqual(sorted(await all(2, () => add())), [1, 2]);
      assert.equal(await count(), isLost ? 1 : 2);
    }
  });

  test("a busy program continues after a restore, and its commands are applied once", async t => {
    await moonclave("backup", backup);
    const { proxy, add, count } = await startInSession(t), restored = Promise.withResolvers();
    assert.deepEqual(sorted(await all(10, () => add())), from(1, 10));
    proxy.faults.push(({ forward }) => moonclave("restore", backup, "--yes").then(restored.resolve).then(forward));
    const results = await all(10, async () => [await add({ timeout: 150 }), await add(), await add()]);
    await restored.promise;
    assert.deepEqual([sorted(results.flat()), await count()], [from(1, 30), 30]);
  });
});

describe("with 1.2.0", () => {
  test("calls go alone with keys after one refusal of each kind, and never reach a catch-all route", async t => {
    const { proxy, add } = await start(t);
    assert.match((await askNode("POST", "/v1/calls", "{}")).body, /catch-all route/);
    assert.deepEqual(sorted(await all(32, () => add())), from(1, 32));
    await until(() => proxy.openings[0]?.isAnswered);
    assert.deepEqual([await add(), sorted(await all(40, () => add()))], [33, from(34, 40)]);
    assert.deepEqual([proxy.sizes(), proxy.openings.length], [[32, ...times(73, () => "alone")], 1]);
  });
});
