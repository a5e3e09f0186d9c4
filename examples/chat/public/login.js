// Signs the user in, with a password or at the OpenID provider. The module has loaded when there is a token.
const form = document.querySelector("#login")
const report = error => { document.querySelector("#error").textContent = error.message }

// Returns the JSON of an answer. A path is on the node that has served this file.
async function ask(url, body) {
  const target = new URL(url, import.meta.url)
  const answer = await fetch(target, body && { method: "POST", body })
    .catch(() => { throw new Error(`${target.host} does not respond. Please try again later.`) })
  const json = await answer.json()
  if (!answer.ok) throw new Error(json.error.message ?? json.error_description ?? json.error)
  return json
}

async function withPassword(name, password, isNew) {
  const body = JSON.stringify({ name, password })
  if (isNew) await ask("/sign-up", body)
  return (await ask("/sign-in", body)).token
}

// The next two functions are the halves of the authorization code flow with PKCE (RFC 7636).
const discover = () => ask(config.provider.issuer.replace(/\/$/, "") + "/.well-known/openid-configuration")
const client = () => ({ client_id: config.provider.audience, redirect_uri: location.origin + location.pathname })

async function goToProvider(name) {
  if (!isSecureContext) throw new Error("Signing in with a provider needs HTTPS, or the host 127.0.0.1.")
  // The provider has its own session, with which it would sign the next person in as the one who has signed out.
  const prompt = localStorage.signedOut && { prompt: "login" }
  const verifier = sessionStorage.verifier = crypto.randomUUID() + crypto.randomUUID()
  const digest = new Uint8Array(await crypto.subtle.digest("SHA-256", new TextEncoder().encode(verifier)))
  const challenge = btoa(String.fromCharCode(...digest)).replaceAll("+", "-").replaceAll("/", "_").replace("=", "")
  location.assign((await discover()).authorization_endpoint + "?" + new URLSearchParams({ ...client(), scope: "openid",
    response_type: "code", login_hint: name, code_challenge: challenge, code_challenge_method: "S256", ...prompt }))
}

async function backFromProvider() {
  const answer = new URLSearchParams(location.search)
  history.replaceState(null, "", location.pathname)
  if (answer.has("error")) throw new Error(answer.get("error_description") ?? answer.get("error"))
  if (!answer.has("code")) return
  return (await ask((await discover()).token_endpoint, new URLSearchParams({ ...client(), code: answer.get("code"),
    grant_type: "authorization_code", code_verifier: sessionStorage.verifier }))).id_token
}

async function signIn() {
  report({ message: sessionStorage.reason ?? "" })
  delete sessionStorage.reason
  const token = config.provider && await backFromProvider().catch(report)
  if (token) {
    delete localStorage.signedOut
    return token
  }
  for (const part of form.querySelectorAll(".own")) part.hidden = Boolean(config.provider)
  form.hidden = false
  return new Promise(resolve => form.onsubmit = event => {
    event.preventDefault()
    const { name, password } = form.elements
    if (config.provider) goToProvider(name.value).catch(report)
    else withPassword(name.value, password.value, event.submitter.value === "new").then(resolve, report)
  })
}

// A `reason` means that this is not the user's wish. It is shown above the form.
export function signOut(reason) {
  if (reason) sessionStorage.reason = reason
  else localStorage.signedOut = true
  delete sessionStorage.token
  location.reload()
}

export const config = await ask("/config").catch(error => {
  report(error)
  throw error
})
export const token = sessionStorage.token ??= await signIn()
const claims = Uint8Array.fromBase64(token.split(".")[1], { alphabet: "base64url" })
export const user = JSON.parse(new TextDecoder().decode(claims)).sub
form.hidden = true
report({ message: "" })
