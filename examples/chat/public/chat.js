// The page. The client retries commands and moves live queries to another node, which hides a failover.
import { connect } from "/v1/client.js"
import { config, signOut, token, user } from "./login.js"

const $ = selector => document.querySelector(selector)
const report = error => { $("#error").textContent = error.message }
// An error without a status is an outage, which the header shows for as long as it lasts.
const reportUnlessOutage = error => error.status && report(error)

function element(tag, properties, ...children) {
  const made = Object.assign(document.createElement(tag), properties)
  made.append(...children)
  return made
}

const PAGE = 100 // the LIMIT of the query `messages`
let room, stop
let said = 0 // the number of the room's newest message
let behind = false, loading = false
let sending = false

// The room and the user's words outlast a reload, and wait for that user if the token has expired.
const kept = JSON.parse(sessionStorage["resume " + user] ?? "{}")
const unsent = kept.unsent ?? [] // the arguments of `say` for each message that the cluster has not confirmed yet
const keep = () => { sessionStorage["resume " + user] = JSON.stringify({ room, unsent, draft: $("#say input").value }) }

function signInAgain() {
  signOut("Your sign-in has expired or was not accepted. Please sign in again.")
  return new Promise(() => {}) // the page is being reloaded
}

const home = new URL(import.meta.url).origin
const app = connect({
  addresses: [home, ...config.nodes.filter(node => node !== home)],
  token: ({ rejected }) => rejected ? signInAgain() : token,
  onStatus: connected => { $("#status").textContent = connected ? "" : "Connecting…" },
})

function messageItem({ number, author, text, time }) {
  const when = new Date(time).toLocaleString([], { dateStyle: "short", timeStyle: "short" })
  return element("li", { value: number }, element("b", {}, author), element("small", {}, when), element("p", {}, text))
}

// Adds the messages that the list lacks. `messages` is a result of the query, which has the newest first.
function showMessages(messages) {
  const list = $("#messages"), atEnd = list.scrollHeight - list.scrollTop - list.clientHeight < 40
  if (messages.at(-1)?.number > list.lastChild?.value + 1) list.replaceChildren() // the page has missed too many
  const first = list.firstChild?.value ?? 0, last = list.lastChild?.value ?? 0
  list.prepend(...messages.filter(({ number }) => number < first).reverse().map(messageItem))
  list.append(...messages.filter(({ number }) => number > last).reverse().map(messageItem))
  $("#earlier").hidden = !(list.firstChild?.value > 1 && messages.length === PAGE)
  if (atEnd) list.scrollTop = list.scrollHeight
}

async function load(before) {
  const asked = room, messages = await app.query("messages", { room, before })
  if (room === asked) showMessages(messages)
}

// Loads the newest messages, with one request at a time.
async function catchUp() {
  behind = true
  if (loading) return
  loading = true
  while (behind && room) {
    behind = false
    await load().catch(error => {
      reportUnlessOutage(error)
      setTimeout(catchUp, 5000)
    })
  }
  loading = false
}

function showRoom({ members, said: newest }) {
  if (newest < said) $("#messages").replaceChildren() // a backup was restored, so numbers will be used again
  if (newest !== said) catchUp()
  said = newest
  $("#members").replaceChildren(...Object.entries(members).map(([name, online]) => {
    const state = online ? "online" : "away"
    return element("li", {}, name, " ", element("small", { className: state }, state))
  }))
}

// Shows the room with this id, or none.
function enter(id) {
  room = id
  said = 0
  stop?.()
  for (const list of ["#messages", "#members"]) $(list).replaceChildren()
  for (const part of document.querySelectorAll(".room")) part.hidden = !id
  $("#earlier").hidden = true
  for (const button of $("#rooms").children) button.ariaCurrent = button.value == id
  const failed = error => error.code === "no_room" ? enter() : report(error)
  stop = id && app.live("room", { room }, showRoom, failed)
  showUnsent()
}

function showRooms(rooms) {
  $("#rooms").replaceChildren(...Object.entries(rooms).map(([id, title]) =>
    element("button", { value: id, ariaCurrent: id == room, onclick: () => enter(Number(id)) }, title)))
}

function showInvitations(invitations) {
  $("#invitations").replaceChildren(...Object.entries(invitations).map(([from, { title }]) =>
    element("p", {}, `${from} invites you to `,
      element("button", { onclick: () => app.command("join", { from }).then(enter, report) }, title))))
}

function showUnsent() {
  const list = $("#messages"), bottom = list.scrollTop + list.clientHeight
  $("#unsent").replaceChildren(...unsent.filter(message => message.room === room)
    .map(({ text }) => element("li", {}, text, element("small", {}, "Sending…"))))
  list.scrollTop = bottom - list.clientHeight // the list above has changed its height
  keep()
}

// Puts a text that has failed back into its field, unless the user has typed another one there.
function giveBack(input, text, error) {
  input.value ||= text
  report({ message: `“${text}” ${error.outcomeUnknown ? "may not have been" : "was not"} sent: ${error.message}` })
}

// Sends the messages in order, however long an outage lasts. `say` ignores a repeated id.
async function sendUnsent() {
  showUnsent()
  if (sending) return
  sending = true
  while (unsent.length > 0) {
    const error = await app.command("say", unsent[0]).then(() => null, error => error)
    if (error && !error.status) {
      await new Promise(resolve => setTimeout(resolve, 1000))
      continue
    }
    const { text } = unsent.shift()
    if (error) giveBack($("#say input"), text, error)
    showUnsent()
  }
  sending = false
}

function onSubmit(selector, action) {
  $(selector).onsubmit = event => {
    event.preventDefault()
    const input = event.target.elements[0], text = input.value
    input.value = $("#error").textContent = ""
    action(text).catch(error => giveBack(input, text, error))
  }
}

onSubmit("#create", title => app.command("create", { title }).then(enter))
onSubmit("#invite", name => app.command("invite", { room, name }))
onSubmit("#say", text => {
  unsent.push({ room, text, id: crypto.getRandomValues(new Uint32Array(4)).join("-") })
  return sendUnsent()
})
$("#leave").onclick = () => app.command("leave", { room }).catch(report)
$("#earlier").onclick = () => load($("#messages").firstChild.value).catch(report)
$("#sign-out").onclick = () => signOut()
onpagehide = keep

const here = () => app.command("here").then(name => { $("#me").textContent = name }, reportUnlessOutage)
here()
setInterval(here, 30_000)
app.live("rooms", {}, showRooms, report)
app.live("invitations", {}, showInvitations, report)
$("#say input").value = kept.draft ?? ""
enter(kept.room)
sendUnsent()
$("main").hidden = $("#sign-out").hidden = false
