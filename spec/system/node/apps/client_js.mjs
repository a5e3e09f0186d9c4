// The cases of client_js_spec.lua. Arguments: the module, a token, the leader's pid, and the HTTP ports, its own first.
import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { once } from "node:events";
import http from "node:http";
import test from "node:test";

const [module, operatorToken, leaderPid, ...ports] = process.argv.slice(2);
const { connect, MoonclaveError } = await import(module);
const addresses = ports.map(port => `127.0.0.1:${port}`);

const until = async condition => { while (!condition()) await new Promise(resume => setTimeout(resume, 5)); };

function client(t, options) {
  const app = connect({ addresses, token: "ann", ...options });
  t.after(app.close);
  return app;
}

// A proxy in front of the leader. It lists the paths that are asked, counts the open requests, and drops an answer
// if loses() says so.
async function proxy(t, loses = () => false) {
  const seen = { paths: [], open: 0 };
  const server = http.createServer((request, response) => {
    const { url: path, method, headers } = request;
    const onward = http.request({ host: "127.0.0.1", port: ports[0], path, method, headers }, answer => {
      if (loses()) return response.destroy();
      answer.pipe(response.writeHead(answer.statusCode));
    });
    seen.paths.push(path);
    seen.open++;
    response.on("close", () => {
      seen.open--;
      onward.destroy();
    });
    request.pipe(onward.on("error", () => response.destroy()));
  });
  await new Promise(resume => server.listen(0, "127.0.0.1", resume));
  t.after(() => server.close().closeAllConnections());
  return Object.assign(seen, { addresses: `127.0.0.1:${server.address().port}` });
}

// Starts a server that stands in for a node, and returns its address. It never closes an idle connection.
async function serve(t, respond) {
  const server = http.createServer({ keepAliveTimeout: 0 }, respond).listen(0, "127.0.0.1");
  await once(server, "listening");
  t.after(() => server.close().closeAllConnections());
  return `127.0.0.1:${server.address().port}`;
}

test("reuses one connection, also after a rejection, and replaces it when it is stale", async t => {
  const sockets = new Set();
  const app = client(t, { addresses: await serve(t, ({ socket, url }, response) => {
    sockets.add(socket);
    response.writeHead(url.includes("bad") ? 409 : 200).end('{"error":{"code":"bad"}}');
  }) });
  await app.command("good");
  await assert.rejects(app.command("bad"), { code: "bad" });
  await app.command("good");
  assert.equal(sockets.size, 1);
  for (const socket of sockets) socket.resetAndDestroy();
  await app.command("good");
  assert.equal(sockets.size, 2);
});

test("leaves nothing that keeps the process alive, even if it is not closed", async t => {
  const address = await serve(t, (_, response) => response.end("1"));
  const program = `await (await import("${module}")).connect({ addresses: "${address}" }).command("any");
    setImmediate(() => console.log(process.getActiveResourcesInfo().filter(kind => /TCP|Timeout/.test(kind))));`;
  const output = await new Promise(resume =>
    execFile(process.execPath, ["--input-type=module", "-e", program], (error, text) => resume(error ?? text)));
  assert.equal(output, "[]\n");
});

test("fails instead of rounding a large integer if JSON.parse hides the source text", async t => {
  const address = await serve(t, (_, response) => response.end("[9007199254740993]"));
  const { parse } = JSON;
  t.mock.method(JSON, "parse", (text, revive) => parse(text, revive && ((key, item) => revive(key, item))));
  await assert.rejects(client(t, { addresses: address, timeout: 0.3 }).query("any"), { code: "timeout" });
});

for (const [name, options] of [["node:http", {}], ["fetch", { fetch }]]) {
  test(`retries a response that is cut off, and closes the connection of an aborted one, with ${name}`, async t => {
    const stop = new AbortController(), sockets = [];
    const app = client(t, { ...options, addresses: await serve(t, ({ socket }, response) => {
      const then = [() => socket.end(), () => response.end("34"), () => stop.abort()][sockets.push(socket) - 1];
      response.writeHead(200, { "content-length": 4 }).write("12", then);
    }) });
    assert.equal(await app.query("any"), 1234);
    await assert.rejects(app.query("any", {}, { signal: stop.signal }), { name: "AbortError" });
    await until(() => sockets[2].destroyed);
  });
}

test("sends the same path, key and token with node:http as with fetch", async t => {
  const address = await serve(t, ({ url, headers }, response) =>
    response.end(JSON.stringify([url.split("?")[0], headers["idempotency-key"], headers.authorization])));
  for (const options of [{}, { fetch }]) {
    const app = client(t, { ...options, addresses: address + "/under/", token: "ann\n" });
    assert.deepEqual(await app.command("a b", {}, { key: " é" }), ["/under/v1/command/a%20b", "é", "Bearer ann"]);
    for (const key of ["a\nb", "😀"]) await assert.rejects(app.command("any", {}, { key }), TypeError);
  }
});

test("rejects an unknown scheme, instead of sending the token without TLS", () => {
  assert.throws(() => connect({ addresses: "htps://127.0.0.1:1" }), /cannot begin with htps:/);
});

test("asks proxies not to compress what node:http would not decompress", async t => {
  const address = await serve(t, ({ headers }, response) => response.end(JSON.stringify(headers)));
  assert.equal((await client(t, { addresses: address }).query("any"))["accept-encoding"], "identity");
});

test("sends its requests with the function of the option fetch", async t => {
  const fetch = async (url, options) => Response.json(await new Request(url, options).text());
  assert.equal(await client(t, { fetch }).command("any", { n: 1 }), '{"n":1}');
});

test("calls commands and queries as its user, and throws rejections", async t => {
  const app = client(t);
  assert.equal(await app.command("say", { to: "ann", text: "grüß\n\n😀" }), 1);
  assert.deepEqual(await app.query("inbox"), ["ann: grüß\n\n😀"]);
  await assert.rejects(app.command("sweep"), error => error instanceof MoonclaveError && error.code === "forbidden");
  await assert.rejects(app.command("crash"), { code: "command_failed", status: 500 });
  assert.throws(() => connect({ addresses, tokn: "ann" }), /no option tokn/);
  await assert.rejects(client(t, { token: "rejected" }).query("me"), { message: "this token is forged" });
  await assert.rejects(client(t, { token: "down", timeout: 0.2 }).command("caller"), /key server|no response|run out/);
  await assert.rejects(app.query("me", {}, { signal: AbortSignal.abort() }), { name: "AbortError" });
});

test("rejects options that would have no effect", async t => {
  const app = client(t), ignore = () => {};
  for (const [misuse, message] of [
    [() => app.lock("a", 60), /must be one object, with any of ttl, /],
    [() => app.lease(60), /must be one object/],
    [() => app.worker({ ignore }, 4), /must be one object/],
    [() => app.query("me", {}, AbortSignal.abort()), /must be one object/],
    [() => app.command("caller", {}, {}, { key: "a" }), /must be one object/],
    [() => connect({ addresses }, { token: "ann" }), /must be one object/],
    [() => connect({ addresses, cookies: "false" }), /cookies must be true or false/],
    [() => app.lock("a", { wait: "5s" }), /wait must be a number of seconds/],
    [() => app.lock("a", { onLost: "exit" }), /onLost must be a function/],
    [() => app.live("me", {}, ignore, { consistency: "stale" }), /live has no options/],
  ]) await assert.rejects(async () => misuse(), { name: "TypeError", message });
  connect({ addresses, timeout: "5", onStatus: undefined, log: null, cookies: false }, 0).close();
});

test("keeps large integers exact", async t => {
  const value = { big: 2n ** 62n + 1n, low: -(2n ** 60n), small: 7, float: 0.12345678901234567, text: "9".repeat(20) };
  assert.deepEqual(await client(t).query("echo", value), value);
});

test("says when the outcome of a command is unknown, and gives its idempotency key", async t => {
  const stop = new AbortController(), message = { to: "unknown", text: "x" };
  const via = await proxy(t, () => stop.abort() ?? true);
  const error = await client(t, { addresses: via.addresses }).command("say", message, stop).catch(error => error);
  assert.equal(error.outcomeUnknown, true);
  assert.equal(error.cause.cause, stop.signal.reason);
  assert.equal(await client(t).command("say", message, { key: error.key }), 1);
});

test("ends a call in time while it waits for a token, and while garbage is collected", { timeout: 20_000 }, async t => {
  const collector = setInterval(gc, 20);
  t.after(() => clearInterval(collector));
  await assert.rejects(client(t, { token: "down", timeout: 0.2 }).query("me"));
  const waiting = client(t, { token: () => new Promise(() => {}), timeout: 0.01 });
  await assert.rejects(waiting.command("caller"), { code: "unavailable" });
});

test("keeps no memory for requests that have ended", async t => {
  const app = client(t, { token: () => Promise.reject(new Error("signed out")) }), sizes = [];
  for (const count of [100, 3000]) {
    for (let i = 0; i < count; i++) await app.query("me").catch(() => {});
    for (let i = 0; i < 3; i++) await new Promise(setImmediate).then(() => gc());
    sizes.push(process.memoryUsage().heapUsed);
  }
  assert.ok(sizes[1] - sizes[0] < 3000 * 700, String(sizes));
});

test("follows 50 queries over one connection, and repeats no result when the set changes", async t => {
  const via = await proxy(t), app = client(t, { addresses: via.addresses }), results = [];
  const stops = Array.from({ length: 50 }, (_, i) =>
    app.live("inbox_of", { id: "f" + i }, lines => results.push([i, lines.length])));
  await until(() => results.length === 50);
  assert.deepEqual(via.paths, ["/v1/live"]);
  stops[3]();
  app.live("me", {}, me => results.push(me.id));
  await until(() => results.length === 51 && via.open === 1);
  for (const to of ["f3", "f4"]) await client(t).command("say", { to, text: "x" });
  await until(() => results.length >= 52);
  assert.deepEqual(results.slice(50), ["ann", [4, 1]]);
  app.close();
  await until(() => via.open === 0);
});

test("has no stream while the browser keeps its page for the Back button", async t => {
  const page = new EventTarget(), via = await proxy(t), lengths = [];
  globalThis.addEventListener = (type, listener) => page.addEventListener(type, listener);
  client(t, { addresses: via.addresses }).live("inbox_of", { id: "away" }, lines => lengths.push(lines.length));
  delete globalThis.addEventListener;
  await until(() => lengths.length === 1);
  page.dispatchEvent(new Event("pagehide"));
  await until(() => via.open === 0);
  await client(t).command("say", { to: "away", text: "x" });
  page.dispatchEvent(Object.assign(new Event("pageshow"), { persisted: true }));
  await until(() => lengths.at(-1) === 1);
});

test("gives each live query its own errors", async t => {
  const app = client(t), seen = [];
  for (const name of ["get", "broken", "me"]) app.live(name, {}, () => seen.push(name), error => seen.push(error.code));
  await until(() => seen.length === 3);
  assert.deepEqual(seen.sort(), ["command_failed", "forbidden", "me"]);
});

test("reads any result that contains a long number", async t => {
  const value = { startsWith: "a", sum: 0.1 + 0.2, quoted: '\\"' + "9".repeat(20), lines: "\n".repeat(4e6) };
  t.mock.method(globalThis, "fetch", async () => Response.json(value));
  assert.deepEqual(await client(t).query("echo"), value);
});

test("keeps its live queries when the node cannot read the arguments of a new one", async t => {
  const app = client(t), seen = [];
  app.live("inbox_of", { id: "kept" }, lines => seen.push(lines.length), error => seen.push(error.code));
  await until(() => seen.length === 1);
  await new Promise(resume => app.live("echo", { text: "😀".slice(0, 1) }, assert.fail, resume));
  await app.command("say", { to: "kept", text: "x" });
  await until(() => seen.length === 2);
  assert.deepEqual(seen, [0, 1]);
});

test("retries live queries after a proxy's 408, and logs that they are not served", async t => {
  t.mock.method(globalThis, "fetch", async () => new Response("", { status: 408 }));
  const message = await new Promise((log, fail) => client(t, { log }).live("me", {}, fail, fail));
  assert.match(message, /still trying.*408/);
});

test("signs in again when the sign-in expires, once for all requests", async t => {
  const asked = [], results = [];
  const app = client(t, { token: async reason => `bob.${Date.now() + (asked.push(reason) === 1 ? 500 : 600_000)}` });
  app.live("inbox", {}, lines => results.push(lines.length), assert.fail);
  await until(() => asked.length === 2 && results.length > 0);
  await app.command("say", { to: "bob", text: "x" });
  await until(() => results.at(-1) === 1);
  assert.deepEqual([asked, results], [[{ rejected: false }, { rejected: true }], [0, 1]]);

  let calls = 0;
  const late = client(t, { token: () => calls++ === 0 ? "bob.1" : "bob" });
  await Promise.all([late.query("me"), late.command("caller"), late.query("me")]);
  assert.equal(calls, 2);
});

test("ends live queries whose token cannot be renewed", async t => {
  for (const token of [() => "rejected", `cleo.${Date.now() + 300}`]) {
    const error = await new Promise(resume => client(t, { token }).live("me", {}, () => {}, resume));
    assert.equal(error.code, "unauthorized");
  }
});

test("reconnects silently when the node reauthenticates the user, and ends after signing out", async t => {
  const operator = (method, path, body) => fetch(`http://${addresses[0]}/v1/${path}`,
    { method, body: JSON.stringify(body), headers: { authorization: "Bearer " + operatorToken } });
  await operator("POST", "admin/config", { experimental: true, user_stream_ms: 100 });
  t.after(() => operator("POST", "admin/config", { experimental: true, user_stream_ms: 60_000 }));
  await operator("POST", "command/sign_in", { token: "session", id: "eve" });
  const via = await proxy(t), seen = [];
  client(t, { addresses: via.addresses, token: "session", onStatus: connected => seen.push(connected) })
    .live("me", {}, me => seen.push(me.id), error => seen.push(error.code));
  await until(() => via.paths.length >= 3);
  assert.deepEqual(seen, [true, "eve"]);
  await operator("POST", "command/sign_in", { token: "session" });
  await until(() => seen.includes("unauthorized"));
});

test("loses, duplicates and reorders nothing when its node, the leader, is killed", async t => {
  const statuses = [], lengths = [], app = client(t, { token: "dan", onStatus: connected => statuses.push(connected) });
  app.live("inbox", {}, lines => lengths.push(lines.length), assert.fail);
  await until(() => lengths.length > 0);
  const counts = [];
  await Promise.all([0, 1, 2, 3].map(async () => {
    for (let i = 0; i < 25; i++) {
      if (counts.push(await app.command("say", { to: "dan", text: "x" })) === 30) process.kill(leaderPid, "SIGKILL");
    }
  }));
  await until(() => lengths.at(-1) >= 100);
  assert.deepEqual(counts.sort((a, b) => a - b), Array.from({ length: 100 }, (_, i) => i + 1));
  assert.ok(lengths.every((length, i) => i === 0 || length > lengths[i - 1]), String(lengths));
  assert.deepEqual([statuses[0], statuses.includes(false), statuses.at(-1)], [true, true, true]);
});
