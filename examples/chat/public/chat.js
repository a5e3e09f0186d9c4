// The page. The client retries commands and moves live queries to another node, which hides a failover.
import { $, app, pause, report, signOut, storedKeys, user } from "./login.js"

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
let sending // a promise, while messages are being sent

// The room and each room's draft outlast a reload, and wait for that user if the token has expired.
const kept = JSON.parse(sessionStorage["resume " + user] ?? "{}"), drafts = kept.drafts ?? {}
const keep = () => { sessionStorage["resume " + user] = JSON.stringify({ room, drafts }) }

// The messages that the cluster has not confirmed yet outlast the tab. Each has its own key, so that the user's tabs
// cannot overwrite each other's messages.
const UNSENT = `unsent ${JSON.stringify(user)} `
const unsent = () => storedKeys(UNSENT).map(key => JSON.parse(localStorage[key])).sort((a, b) => a.order - b.order)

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
  $("#say input").value = drafts[room] ?? ""
  $("#invite").reset()
  keep()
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
  $("main").hidden = false // The cluster has accepted the token, so the drafts may be shown.
}

function showInvitations(invitations) {
  $("#invitations").replaceChildren(...invitations.map(({ from, room, title }) =>
    element("p", {}, `${from} invites you to `,
      element("button", { onclick: () => app.command("join", { from, room }).then(enter, report) }, title))))
}

function showUnsent() {
  const list = $("#messages"), bottom = list.scrollTop + list.clientHeight
  $("#unsent").replaceChildren(...unsent().filter(message => message.room === room)
    .map(({ text }) => element("li", {}, text, element("small", {}, "Sending…"))))
  list.scrollTop = bottom - list.clientHeight // the list above has changed its height
}

function reportUnsent(text, error) {
  const message = `“${text}” ${error.outcomeUnknown ? "may not have been" : "was not"} sent: ${error.message}`
  report({ ...error, message })
}

// Sends the messages in order, however long an outage lasts. `say` ignores a repeated id.
async function sendAll() {
  for (let message; message = unsent()[0]; showUnsent()) {
    const { room: to, text, id } = message
    const error = await app.command("say", { room: to, text, id }).then(() => null, error => error)
    if (error && (!error.status || error.status === 401)) {
      reportUnlessOutage(error)
      await pause()
      continue
    }
    delete localStorage[UNSENT + id]
    if (!error) continue

    // A rejected message returns to the draft of its own room.
    drafts[to] = drafts[to] ? `${drafts[to]} ${text}` : text
    if (to === room) $("#say input").value = drafts[to]
    keep()
    reportUnsent(text, error)
  }
}

function sendUnsent() {
  showUnsent()
  return sending ??= sendAll().finally(() => { sending = undefined })
}

async function leave(room) {
  await sendUnsent() // The room would reject them afterwards.
  await app.command("leave", { room, keep: true }).catch(error => {
    if (error.code !== "last_member") throw error
    const title = $(`#rooms [value="${room}"]`).textContent
    if (confirm(`You are the last member of “${title}”. Delete the room and all its messages?`)) {
      return app.command("leave", { room })
    }
  })
}

function onSubmit(selector, action) {
  $(selector).onsubmit = event => {
    event.preventDefault()
    const input = event.target.elements[0], text = input.value, from = room
    input.value = $("#error").textContent = ""
    action(text).catch(error => {
      if (room === from) input.value ||= text
      reportUnsent(text, error)
    })
  }
}

onSubmit("#create", title => app.command("create", { title }).then(enter))
onSubmit("#invite", name => app.command("invite", { room, name }))
onSubmit("#say", async text => {
  const id = crypto.getRandomValues(new Uint32Array(4)).join("-"), order = (unsent().at(-1)?.order ?? 0) + 1
  localStorage[UNSENT + id] = JSON.stringify({ room, text, id, order })
  delete drafts[room]
  keep()
  sendUnsent()
})
$("#say input").oninput = event => {
  drafts[room] = event.target.value
  keep()
}
$("#leave").onclick = () => leave(room).catch(report)
$("#earlier").onclick = () => load($("#messages").firstChild.value).catch(report)
$("#sign-out").onclick = () => {
  if (unsent().length > 0 && !confirm("Some messages have not been sent yet. Sign out and discard them?")) return
  for (const key of storedKeys(UNSENT)) delete localStorage[key]
  signOut()
}
onstorage = showUnsent

function stayOnline() {
  app.command("here").then(name => { $("#me").textContent = name }, reportUnlessOutage)
  sendUnsent() // A tab that has been closed may have left messages.
}

app.live("rooms", {}, showRooms, report)
app.live("invitations", {}, showInvitations, report)
enter(kept.room)
stayOnline()
setInterval(stayOnline, 30_000)
$("#sign-out").hidden = false
