// A service that apps call, for service.lua. It runs in a folder with key.pem and certificate.pem, and prints its two
// ports: one with TLS that also offers HTTP/2, and one for plain HTTP/1.1. Both have the paths in ROUTES.
const crypto = require("node:crypto");
const { once } = require("node:events");
const fs = require("node:fs");
const http = require("node:http");
const http2 = require("node:http2");

const PADDING = "x".repeat(50000);
const held = [], begun = [], sockets = new Map();
let signer;

const socketOf = request => sockets.get(request.port);
const base64 = value => Buffer.from(JSON.stringify(value)).toString("base64url");

// The ways to end a request or its connection. Those that HTTP/1.1 lacks close the connection there.
const ENDINGS = {
  answer: (request, response, id) => request.on("end", () => response.end(id)),
  ignore() {},
  close: request => socketOf(request)?.destroy(),
  reset: request => socketOf(request)?.resetAndDestroy(),
  shutdown: request => (request.stream ? request.stream.session.destroy() : request.socket.end()),
  close_during_answer: (request, response) => response.write("part", () => ENDINGS.close(request)),
  close_after_answer: (request, response, id) => response.end(id, () => ENDINGS.close(request)),
  retire(request, response, id) {
    if (request.stream) request.stream.session.close();
    else response.setHeader("connection", "close");
    response.end(id);
  },
  refuse_stream: request => (request.stream ? request.stream.close(http2.constants.NGHTTP2_REFUSED_STREAM) : ENDINGS.close(request)),
  cancel_stream: request => (request.stream ? request.stream.close(http2.constants.NGHTTP2_CANCEL) : ENDINGS.close(request)),
};

const ROUTES = {
  // Responds with the version of HTTP and the client's port, which identifies the connection.
  "/connection": (request, response) => response.end(`${request.httpVersion} ${request.port}`),
  "/large": (request, response) => request.on("end", () => response.end(PADDING)),

  // A held request gets its response at the next /release. /held lists the connections of those that wait.
  "/hold": (request, response) => held.push({ request, response }),
  "/held": (request, response) => response.end(held.map(one => one.request.port).join(" ")),
  "/release"(request, response) {
    for (const one of held.splice(0)) ROUTES["/connection"](one.request, one.response);
    response.end();
  },
  "/is-open": (request, response, query) => response.end(String(sockets.has(Number(query.port)))),

  // A request has begun as soon as its headers have arrived.
  "/end"(request, response, { id, ending }) {
    begun.push(id);
    ENDINGS[ending](request, response, id);
  },
  "/endings": (request, response) => response.end(Object.keys(ENDINGS).join(" ")),
  "/begun": (request, response) => response.end(begun.join(" ")),

  // Replaces the signing key, and responds with a JSON Web Token that the new key has signed.
  "/new-key"(request, response) {
    signer = { ...crypto.generateKeyPairSync("ed25519"), kid: crypto.randomUUID() };
    const claims = { iss: "https://issuer.example", aud: "app", sub: "ada", exp: Math.floor(Date.now() / 1000) + 3600 };
    const text = `${base64({ alg: "EdDSA", kid: signer.kid })}.${base64(claims)}`;
    response.end(`${text}.${crypto.sign(null, Buffer.from(text), signer.privateKey).toString("base64url")}`);
  },
  "/keys": (request, response) =>
    response.end(JSON.stringify({ padding: PADDING, keys: [{ ...signer.publicKey.export({ format: "jwk" }), kid: signer.kid }] })),
};

function handle(request, response) {
  const url = new URL(request.url, "http://service");
  request.port = request.socket.remotePort;
  request.on("error", () => {}).resume();
  ROUTES[url.pathname](request, response, Object.fromEntries(url.searchParams));
}

async function listen(server) {
  server.on("connection", socket => {
    const port = socket.remotePort;
    sockets.set(port, socket.setNoDelay().on("close", () => sockets.delete(port)));
  });
  await once(server.listen(0, "127.0.0.1"), "listening");
  return server.address().port;
}

const tls = { key: fs.readFileSync("key.pem"), cert: fs.readFileSync("certificate.pem") };
const servers = [http2.createSecureServer({ ...tls, allowHTTP1: true }, handle), http.createServer({ keepAliveTimeout: 0 }, handle)];
Promise.all(servers.map(listen)).then(ports => console.log(`ports ${ports.join(" ")}`));
