// Signs the user in, with a password or at the OpenID provider, and out. The module has loaded when there is a token.
import { connect } from "/v1/client.js"

export const $ = selector => document.querySelector(selector)
export const storedKeys = prefix => Object.keys(localStorage).filter(key => key.startsWith(prefix))
export const pause = () => new Promise(resolve => setTimeout(resolve, 1000))
const form = $("#login")
const show = error => { $("#error").textContent = error.message }

// Returns the JSON of an answer. A path is on the node that has served this file.
async function ask(url, body) {
  const target = new URL(url, import.meta.url)
  const answer = await fetch(target, body && { method: "POST", body })
    .catch(() => { throw new Error(`${target.host} does not respond. Please try again later.`) })
  const json = await answer.json()
  if (!answer.ok) throw new Error(json.error.message ?? json.error_description ?? json.error)
  return json
}

function claimsOf(token) {
  return JSON.parse(new TextDecoder().decode(Uint8Array.fromBase64(token.split(".")[1], { alphabet: "base64url" })))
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
  // Without these, the provider's own session would sign the next person in as the previous one.
  const anew = { prompt: "login", max_age: 0 }
  const verifier = sessionStorage.verifier = crypto.randomUUID() + crypto.randomUUID()
  const digest = new Uint8Array(await crypto.subtle.digest("SHA-256", new TextEncoder().encode(verifier)))
  const challenge = digest.toBase64({ alphabet: "base64url", omitPadding: true })
  location.assign((await discover()).authorization_endpoint + "?" + new URLSearchParams({ ...client(), scope: "openid",
    response_type: "code", login_hint: name, code_challenge: challenge, code_challenge_method: "S256", ...anew }))
}

async function backFromProvider() {
  const answer = new URLSearchParams(location.search), { verifier } = sessionStorage
  delete sessionStorage.verifier // After Back, the provider may send another code for it.
  history.replaceState(null, "", location.pathname)
  if (answer.has("error")) throw new Error(answer.get("error_description") ?? answer.get("error"))
  if (!answer.has("code") || !verifier) return
  const { id_token } = await ask((await discover()).token_endpoint, new URLSearchParams({ ...client(),
    code: answer.get("code"), grant_type: "authorization_code", code_verifier: verifier }))
  if (!claimsOf(id_token).auth_time) throw new Error("The provider must put the claim auth_time into its ID tokens.")
  return id_token
}

async function signIn() {
  show({ message: sessionStorage.reason ?? "" })
  delete sessionStorage.reason
  const token = config.provider && await backFromProvider().catch(show)
  if (token) return token
  for (const part of form.querySelectorAll(".own")) part.hidden = Boolean(config.provider)
  form.hidden = false
  return new Promise(resolve => form.onsubmit = event => {
    event.preventDefault()
    const { name, password } = form.elements
    if (config.provider) goToProvider(name.value).catch(show)
    else withPassword(name.value, password.value, event.submitter.value === "new").then(resolve, show)
  })
}

// Lets the cluster revoke the tokens of each user who has signed out, however long an outage lasts. A token waits in
// localStorage until then, so that the next visit finishes the job if this tab is closed.
async function finishSignOuts() {
  for (let key; key = storedKeys("signing out ")[0];) {
    show({ message: "Signing out… You stay signed in elsewhere until the chat has confirmed this." })
    const error = await connect({ addresses, token: localStorage[key] }).command("sign_out").then(() => null, e => e)
    if (error?.code === "unauthorized") sessionStorage.reason = "You may still be signed in elsewhere: " + error.message
    if (!error || error.status === 401) delete localStorage[key]
    else await pause()
  }
}

function closeChat() {
  app.close()
  $("main").hidden = $("#me").hidden = $("#sign-out").hidden = true
  show({ message: "" })
}

async function forgetUser(reason) {
  closeChat()
  sessionStorage.clear()
  sessionStorage.reason = reason
  await finishSignOuts()
  location.reload()
}

export function signOut() {
  localStorage["signing out " + user] = token
  forgetUser("")
}

// Shows the error of a call, or returns to the form if the token is no longer valid.
export function report(error) {
  if (sessionStorage.token !== token) return // This page is about to be reloaded.
  if (error.status !== 401) return show(error)
  if (error.code === "signed_out") return forgetUser("You have signed out in another tab or on another device.")
  sessionStorage.reason = "Your sign-in has expired or was not accepted. Please sign in again."
  delete sessionStorage.token
  location.reload()
}

// Back and Forward restore a page as it was left, although its user may have signed out since.
addEventListener("pageshow", event => event.persisted && location.reload())

export const config = await ask("/config").catch(error => {
  show(error)
  throw error
})
const home = new URL(import.meta.url).origin, addresses = [home, ...config.nodes.filter(node => node !== home)]
await finishSignOuts()

const token = sessionStorage.token ??= await signIn()
export const user = claimsOf(token).sub
form.reset()
form.hidden = true
show({ message: "" })

const onStatus = connected => { $("#status").textContent = connected ? "" : "Connecting…" }
export const app = connect({ addresses, token, onStatus })
addEventListener("pagehide", closeChat)
// During an outage, only this event tells the user's other tabs.
addEventListener("storage", ({ key, newValue }) => {
  if (key === "signing out " + user && newValue) report({ status: 401, code: "signed_out" })
})
