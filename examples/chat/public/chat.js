// The page. The client retries commands and moves live queries to another node, so no code here handles a failover.
import { connect } from "/v1/client.js"
import { config, signOut, token } from "./login.js"

const $ = selector => document.querySelector(selector)
const report = error => { $("#error").textContent = error.message }

function element(tag, properties, ...children) {
  const made = Object.assign(document.createElement(tag), properties)
  made.append(...children)
  return made
}

const PAGE = 100 // the LIMIT of the query `messages`
let room, stop
let said = 0 // the number of the room's newest message
let behind = false, loading = false
const unsent = [] // messages that the cluster has not confirmed yet

// The token has expired. The room and the user's words are kept until that user has signed in again.
function signInAgain() {
  const draft = [...unsent, $("#say input").value].join(" ").trim()
  sessionStorage["resume " + $("#me").textContent] = JSON.stringify({ room, draft })
  signOut()
  return new Promise(() => {}) // the page is being reloaded
}

function resume(name) {
  const kept = JSON.parse(sessionStorage["resume " + name] ?? "null")
  delete sessionStorage["resume " + name]
  $("#me").textContent = name
  if (!kept) return
  enter(kept.room)
  $("#say input").value = kept.draft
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
      report(error)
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
}

function showRooms(rooms) {
  $("#rooms").replaceChildren(...Object.entries(rooms).map(([id, title]) =>
    element("button", { value: id, ariaCurrent: id == room, onclick: () => enter(Number(id)) }, title)))
}

function showInvitations(invitations) {
  $("#invitations").replaceChildren(...Object.entries(invitations).map(([from, { title }]) =>
    element("p", {}, `${from} invites you to `,
      element("button", { onclick: () => send("join", { from }).then(enter, report) }, title))))
}

// Commands are sent one after another, so that messages keep their order.
let queue = Promise.resolve()
const send = (name, args) => queue = queue.catch(() => {}).then(() => app.command(name, args))

function onSubmit(selector, action) {
  $(selector).onsubmit = event => {
    event.preventDefault()
    const input = event.target.elements[0], text = input.value
    input.value = $("#error").textContent = ""
    action(text).catch(error => {
      report({ message: `“${text}” ${error.outcomeUnknown ? "may not have been" : "was not"} sent: ${error.message}` })
    })
  }
}

onSubmit("#create", title => send("create", { title }).then(enter))
onSubmit("#invite", name => send("invite", { room, name }))
onSubmit("#say", text => {
  unsent.push(text)
  return send("say", { room, text }).finally(() => unsent.shift())
})
$("#leave").onclick = () => send("leave", { room }).catch(report)
$("#earlier").onclick = () => load($("#messages").firstChild.value).catch(report)
$("#sign-out").onclick = signOut

const here = () => app.command("here").then(resume, report)
here()
setInterval(here, 30_000)
app.live("rooms", {}, showRooms, report)
app.live("invitations", {}, showInvitations, report)
$("main").hidden = $("#sign-out").hidden = false
