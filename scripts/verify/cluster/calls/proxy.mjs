// usage: proxy.mjs SETTINGS
// An HTTP proxy with a port for each node, which loses, cuts and repeats what it carries. SETTINGS is JSON, with the
// `ports` and `nodes`, and the options `every`, `delay_ms`, `late_ms`, `old` and `plant` of calls.lua.
// GET /counts and GET /notes report what it has done.
import { once } from "node:events";
import http from "node:http";
import { text } from "node:stream/consumers";
import { pipeline } from "node:stream/promises";
import { setTimeout as sleep } from "node:timers/promises";

/**
 * @typedef {{ node: number, method?: string, path: string, headers: http.IncomingHttpHeaders, body: string }} Request
 * @typedef {{ status: number, headers: http.IncomingHttpHeaders, body: string, isCut?: boolean }} Reply
 * @typedef {[kind: string, name: string, args: { id: number }, once?: string | number]} Call
 */

const settings = JSON.parse(process.argv[2]);
const hits = /** @type {Record<string, number>} */ ({});
const commands = { all: new Set(), gathered: new Set(), in_sessions: new Set() }; // the ids that nodes have accepted
const notes = { ended_sessions: /** @type {unknown[]} */ ([]), misreported: /** @type {number[]} */ ([]) };

const isGathered = (/** @type {Request} */ request) => request.path.startsWith("/v1/command/$calls");
const sessionOf = (/** @type {Request} */ request) => request.headers["moonclave-session"];
const parseLines = (/** @type {string} */ body) => body.split("\n").filter(Boolean).map(line => JSON.parse(line));

/** @type {(request: Request) => Call[]} */
function callsOf(request) {
  if (isGathered(request)) return parseLines(request.body);
  if (!request.path.startsWith("/v1/command/")) return [];
  return [["command", "add", JSON.parse(request.body), sessionOf(request) ? 1 : "key"]];
}

// ---- the nodes ----

/** @type {(request: Request) => Promise<http.IncomingMessage>} */
async function forward(request) {
  const { node, method, path, body } = request;
  const headers = { ...request.headers, "content-length": Buffer.byteLength(body) };
  const sent = http.request({ host: "127.0.0.1", port: settings.nodes[node], method, path, headers });
  const [message] = await once(sent.on("error", () => {}).end(body), "response");
  for (const [kind, , { id }, once] of message.statusCode === 200 ? callsOf(request) : []) {
    if (kind !== "command") continue;
    commands.all.add(id);
    if (isGathered(request)) commands.gathered.add(id);
    if (typeof once === "number") commands.in_sessions.add(id);
  }
  return message;
}

/** @type {(request: Request) => Promise<Reply>} */
async function exchange(request) {
  const message = await forward(request);
  return { status: Number(message.statusCode), headers: message.headers, body: await text(message) };
}

/** @type {(request: Request) => Promise<Reply>} */
function endSession(request) {
  notes.ended_sessions.push(sessionOf(request));
  const headers = { authorization: request.headers.authorization };
  return exchange({ ...request, method: "DELETE", path: `/v1/sessions/${sessionOf(request)}`, headers, body: "" });
}

// ---- planted mistakes, which the audit must find ----

/** @type {(request: Request) => Request} */
function copyOf(request) {
  if (!settings.plant.includes("repeat") || !isGathered(request)) return request;
  const calls = callsOf(request).map(call => call[0] === "command" ? [...call.slice(0, 3), crypto.randomUUID()] : call);
  return { ...request, body: calls.map(call => JSON.stringify(call)).join("\n") };
}

/** @type {(request: Request, reply: Reply) => Reply} */
function withPlants(request, reply) {
  let { body } = reply;
  if (settings.plant.includes("resend")) body = body.replaceAll('"code":"session_expired"', '$&,"unused":true');
  if (settings.plant.includes("stale") && isGathered(request)) {
    const read = callsOf(request).find(([kind]) => kind === "query")?.[2].id;
    body = body.replace(new RegExp(`(?<="${read}:)\\d+`), count => String(Math.max(0, Number(count) - 1000)));
  }
  return { ...reply, body };
}

// ---- faults ----

// A copy may be applied although the response to the other copy says that nothing was. No library can know this.
/** @type {(request: Request, reply: Reply) => Reply} */
function oneOfTwo(request, reply) {
  const calls = callsOf(request), hasLines = isGathered(request) && reply.status === 200;
  for (const [position, status] of hasLines ? parseLines(reply.body) : calls.map((_, i) => [i, reply.status])) {
    if (![200, 409, 504].includes(status)) notes.misreported.push(calls[position][2].id);
  }
  return reply;
}

/** @typedef {(request: Request, hit: (hasHit: boolean) => void) => Promise<Reply>} Fault */

/** @type {(nodesFurther: number, returned: number) => Fault} */
const repeated = (nodesFurther, returned) => async (request, hit) => {
  const copy = { ...copyOf(request), node: (request.node + nodesFurther) % settings.nodes.length };
  const replies = await Promise.all([exchange(request), exchange(copy)]);
  hit(replies.every(reply => reply.status === 200));
  return oneOfTwo(request, replies[returned]);
};

/** @type {Record<string, Fault>} */
const FAULTS = {
  async "response lost"(request, hit) {
    hit((await exchange(request)).status === 200);
    throw new Error("lost");
  },
  async "response cut"(request, hit) {
    const reply = await exchange(request);
    hit(reply.status === 200);
    return { ...reply, isCut: true };
  },
  "repeated at once, first response": repeated(0, 0),
  "repeated at once, second response": repeated(0, 1),
  "repeated to another node, first response": repeated(1, 0),
  "repeated to another node, second response": repeated(2, 1),
  async "repeated much later"(request, hit) {
    const copy = { ...copyOf(request), node: Math.floor(Math.random() * settings.nodes.length) };
    const late = sleep(settings.late_ms * Math.random()).then(() => exchange(copy));
    late.then(({ status }) => hit(status < 500), () => hit(false));
    return oneOfTwo(request, await exchange(request));
  },
  async "session ended before the request"(request, hit) {
    await endSession(request);
    const reply = await exchange(request);
    hit(reply.body.includes('"unused":true'));
    return reply;
  },
  async "session ended between two copies"(request, hit) {
    const first = await exchange(request);
    await endSession(request);
    const second = await exchange(request);
    hit(/"\d+:\d+/.test(first.body) && second.body.includes("session_expired"));
    return oneOfTwo(request, second);
  },
};

// Gathered and lone commands each get the faults in turn.
const names = Object.keys(FAULTS), turns = { gathered: 0, lone: 0 };
for (const form of Object.keys(turns)) for (const name of names) hits[`${form}: ${name}`] = 0;

/** @type {(request: Request) => Promise<Reply> | undefined} */
function withFault(request) {
  if (!request.path.startsWith("/v1/command/")) return;
  const form = isGathered(request) ? "gathered" : "lone", turn = ++turns[form];
  if (turn % settings.every !== 0) return;
  const name = names[turn / settings.every % names.length];
  if (name.startsWith("session") && !sessionOf(request)) return;
  return FAULTS[name](request, hasHit => hits[`${form}: ${name}`] += Number(hasHit));
}

// ---- the clients ----

/** @type {(request: Request, response: http.ServerResponse) => Promise<unknown>} */
async function serve(request, response) {
  if (request.path === "/notes") return response.end(JSON.stringify(notes));
  if (request.path === "/counts") {
    const sizes = Object.entries(commands).map(([name, ids]) => [name, ids.size]);
    return response.end(JSON.stringify({ ...Object.fromEntries(sizes), hits }));
  }
  if (settings.delay_ms) await sleep(settings.delay_ms);
  // The older node would refuse, after which the library would open no session for a minute.
  if (settings.old && request.path.startsWith("/v1/sessions")) request.node %= 2;

  const faulty = withFault(request);
  if (!faulty) {
    const message = await forward(request);
    return pipeline(message, response.writeHead(Number(message.statusCode), message.headers));
  }
  const { status, headers, body, isCut } = withPlants(request, await faulty);
  if (headers["content-length"]) headers["content-length"] = String(Buffer.byteLength(body));
  response.writeHead(status, headers);
  if (!isCut) return response.end(body);
  response.write(body.slice(0, Math.random() * body.length), () => response.destroy());
}

for (const [node, port] of settings.ports.entries()) {
  http.createServer((message, response) => {
    const { method, url: path = "", headers } = message;
    text(message).then(body => serve({ node, method, path, headers, body }, response)).catch(() => response.destroy());
  }).listen(port, "127.0.0.1");
}
