// An OpenID provider for specs: node provider.js PORT AUDIENCE [REDIRECT_URI ...]
// Its one client is public, has the id AUDIENCE, and uses the code flow with PKCE. There are no passwords: the user is
// whoever login_hint names, after a click on "Log in". Access tokens are JWTs for AUDIENCE, too.
// The paths under /spec/ are for support/external/oidc.lua.
const crypto = require("node:crypto");
const http = require("node:http");
const { text } = require("node:stream/consumers");
const { Provider } = require("oidc-provider");

const [port, audience, ...redirects] = process.argv.slice(2);
const issuer = `http://127.0.0.1:${port}`, ownRedirect = `${issuer}/spec/callback`, resource = "urn:spec:app";
let provider, serve, keys = [], keyFetches = 0;

// Starts to sign with a new key. The old ones stay in the key set if `keep` is true.
function changeKeys(keep) {
  const { privateKey } = crypto.generateKeyPairSync("rsa", { modulusLength: 2048 });
  keys = [privateKey.export({ format: "jwk" }), ...keep ? keys : []];
  provider = new Provider(issuer, {
    jwks: { keys },
    clients: [{ client_id: audience, token_endpoint_auth_method: "none", redirect_uris: [ownRedirect, ...redirects] }],
    clientBasedCORS: () => true,
    cookies: { keys: ["only for specs"] },
    findAccount: (_, id) => ({ accountId: id, claims: () => ({ sub: id }) }),
    ttl: { AccessToken: 3600, IdToken: 3600, Grant: 3600, Interaction: 600, Session: 3600 },
    features: {
      devInteractions: { enabled: false },
      resourceIndicators: {
        defaultResource: () => resource,
        useGrantedResource: () => true,
        getResourceServerInfo: () => ({ scope: "app", audience, accessTokenFormat: "jwt" }),
      },
    },
  });
  serve = provider.callback();
}

// Many providers show their form at the URL of the authorization request, so that Back repeats that request.
function showForm(request, response, params) {
  response.writeHead(200, { "content-type": "text/html", "cache-control": "no-store" });
  response.end(`<script>history.replaceState(null, "", "/auth?${new URLSearchParams(params)}")</script>
    <form method="post" action="${request.url}"><button id="provider">Log in</button></form>`);
}

async function signIn(request, response) {
  const { params } = await provider.interactionDetails(request, response), accountId = params.login_hint;
  if (request.method === "GET" && request.headers.accept) return showForm(request, response, params);
  const grant = new provider.Grant({ accountId, clientId: audience });
  grant.addOIDCScope("openid");
  grant.addResourceScope(resource, "app");
  const consent = { grantId: await grant.save() };
  await provider.interactionFinished(request, response, { login: { accountId }, consent });
}

// Returns the response, once its head has arrived.
function send(url, options, body) {
  return new Promise((resolve, reject) => http.request(url, options, resolve).on("error", reject).end(body));
}

// Goes through the code flow as a browser does. Returns the answer of the token endpoint.
async function tokensOf(user) {
  const verifier = crypto.randomBytes(32).toString("base64url"), cookies = new Map();
  const client = { client_id: audience, redirect_uri: ownRedirect };
  let url = `${issuer}/auth?` + new URLSearchParams({ ...client, response_type: "code", scope: "openid app",
    login_hint: user, code_challenge_method: "S256",
    code_challenge: crypto.createHash("sha256").update(verifier).digest("base64url") });
  while (!url.startsWith(ownRedirect)) {
    const answer = await send(url, { headers: { cookie: [...cookies.values()].join("; ") } });
    const page = await text(answer);
    if (!answer.headers.location) throw new Error(page);
    for (const line of answer.headers["set-cookie"] ?? []) cookies.set(line.split("=")[0], line.split(";")[0]);
    url = new URL(answer.headers.location, url).href;
  }
  const body = new URLSearchParams({ ...client, grant_type: "authorization_code", code_verifier: verifier,
    code: new URL(url).searchParams.get("code") });
  const headers = { "content-type": "application/x-www-form-urlencoded" };
  return text(await send(`${issuer}/token`, { method: "POST", headers }, String(body)));
}

async function handle(request, response) {
  const { pathname, searchParams } = new URL(request.url, issuer);
  if (pathname === "/jwks") keyFetches++;
  if (pathname.startsWith("/interaction/")) return signIn(request, response);
  if (pathname === "/spec/tokens") return response.end(await tokensOf(searchParams.get("user")));
  if (pathname === "/spec/change-keys") return response.end(changeKeys(searchParams.has("keep")));
  if (pathname === "/spec/key-fetches") return response.end(String(keyFetches));
  return serve(request, response);
}

changeKeys(false);
http.createServer(handle).listen(port, "127.0.0.1");
