// Background work that has failed: its kinds, or the items of one kind, which is the part of the address. Its
// parameter `after` selects a page. The section asks only when it is opened and a few times after each action, because
// every request is recorded as an audit event.
import { $, clock, coloured, counted, go, h, link, number, show, suffix } from "./dom.js";
import { ask, lacks, mayBeApplied, settles, sleep } from "./http.js";
import { newId } from "./session.js";
import { modulesOf } from "./workflows.js";

const PAGE = 50, BATCH = 200, SHOWN = 2000, WARNINGS = 10; // items, items, characters, warnings
const CHECKS_MS = [500, 1000, 2000, 4000, 8000, 16000, 32000]; // the pauses between the looks at work that was retried
const DONE = { retry: "Retried", dismiss: "Dismissed" };
const AGAIN = " Pressing the button again does not do it twice.";
// The visit has the `kind`, the page's `from`, `rows` and `after`, and the `signal` that ends it. `outcomes` has the
// outcome of the last action by item, and `unsettled` the key of each request whose outcome is unknown.
let visit;

const idOf = item => JSON.stringify(item.id);
const time = ms => ms && `${new Date(ms).toLocaleDateString("sv")} ${clock(ms)}`;
const report = (tone, ...text) => show($("failures-outcome"), h(`span.${tone}`, {}, text));
const button = (action, text, position) => h("button", { "data-action": action, "data-position": position }, text);

function kindRow({ kind, count, error }) {
  return h("tr", {}, h("td", {}, h("a", { href: link("failures", kind) }, kind)), h("td.number", {}, number(count)),
    h("td", {}, h("code.bad", {}, error)));
}

// A retry only starts the work, which returns to the list if it fails again. So no outcome claims a success.
function outcomeOf(item) {
  const { action, at, tone, text, isUnknown } = visit.outcomes.get(idOf(item)) ?? {};
  const line = (its, ...words) => h(`p.${its}`, { role: "status" }, words);
  if (!action) return false;
  if (text) return line(tone, text, isUnknown && (item.isGone ? " It is no longer listed." : AGAIN));
  const done = `${DONE[action]} at ${clock(at)}`, now = clock(visit.loadedAt);
  if (visit.loadedAt < at || item.isGone && action === "dismiss") return line("soft", `${done}.`);
  return item.isGone ? line("soft", `${done}, and had not failed again by ${now}.`)
    : line("warn", `${done}, but listed as failed at ${now}.`);
}

function itemRow(item, position) {
  const text = item.arguments_omitted ? "(too large or too deep to list)" : JSON.stringify(item.arguments) ?? "";
  const id = visit.isWorkflows ? h("a", { href: link("workflows", visit.kind, "all", item.id) }, item.id) : item.id;
  return h("tr", {}, h("td", {}, id, h("div", {}, h("small", {}, time(item.due ?? item.failed)))),
    h("td.number", {}, number(item.count)),
    h("td", {}, h(item.isGone ? "code.soft" : "code.bad", {}, item.error),
      item.warning && h("div", {}, h("small", {}, `Warning: ${item.warning}.`)),
      h("div", {}, h("code", {}, coloured(text.slice(0, SHOWN)), text.length > SHOWN && "…"))),
    h("td", {}, h("div.row", {},
      !item.isGone && [button("retry", "Retry", position), button("dismiss", "Dismiss", position)]), outcomeOf(item)));
}

const showRows = () => show($("failed"), visit.rows.map(itemRow));

// Returns the items of a page, among which the rows that have an outcome to show keep their places.
function withGone({ rows, outcomes }, { items, after }) {
  const listed = new Set(items.map(idOf)), merged = [...items];
  rows.forEach((row, position) => {
    const isGone = !listed.has(idOf(row)) && !(row.id > after);
    if (isGone && outcomes.get(idOf(row))?.isChosen) merged.splice(position, 0, { ...row, isGone });
  });
  return merged;
}

const askItems = (of, limit, from) =>
  ask(`/v1/failures?${new URLSearchParams({ kind: of, limit, ...from !== undefined && { after: from } })}`);

async function allItems(of) {
  let all = [], page = {};
  do {
    page = await askItems(of, BATCH, page.after);
    all.push(...page.items);
  } while (page.after !== undefined);
  return all;
}

// Returns links to the workflows that have failed, or are retrying a call. Most of those are not kept as items.
async function troubledWorkflows() {
  const lines = [];
  for (const module of modulesOf(await ask("/v1/app"))) {
    const counts = await ask(`/v1/query/${module}.counts`, {});
    for (const status of ["failing", "failed"].filter(status => counts[status] > 0))
      lines.push(h("p", {}, h("a", { href: link("workflows", module, status) },
        `${module}: ${counted(counts[status], `${status} workflow`)}`)));
  }
  return lines;
}

async function load(own) {
  const mine = own.latest = {}, { kind, from } = own, loadedAt = Date.now();
  if (lacks("operate")) throw new Error(lacks("operate"));
  if (kind) own.isWorkflows ??= modulesOf(await ask("/v1/app")).includes(kind);
  const page = await (kind ? askItems(kind, PAGE, from) : ask("/v1/failures"));
  const workflows = kind ? [] : await troubledWorkflows()
    .catch(error => [h("p.warn", {}, `The workflows cannot be counted: ${error.message}`)]);
  if (own.signal.aborted || own.latest !== mine) return;
  show($("failed-workflows"), workflows);
  if (kind) Object.assign(own, { rows: withGone(own, page), after: page.after, loadedAt });
  show($("failed-title"), kind ? [h("a", { href: link("failures") }, "All kinds"), " / ",
    from ? h("a", { href: link("failures", kind) }, kind) : kind, `: ${counted(page.count, "item")}`]
    : page.kinds.length > 0 ? counted(page.kinds.length, "kind")
    : workflows.length > 0 ? "No other background work has failed." : "No background work has failed.");
  show($("failed-actions"), page.after !== undefined && button("next", "Next"),
    page.count > 0 && [button("retry", "Retry all"), button("dismiss", "Dismiss all")]);
  show($("failed-columns"), h("th", {}, kind ? "Id" : "Kind"), h("th.number", {}, kind ? "Failures" : "Items"),
    h("th", {}, kind ? "Error and arguments" : "First error"), kind && h("th", { "aria-label": "Actions" }));
  show($("failed"), kind ? own.rows.map(itemRow) : page.kinds.map(kindRow));
}

// Sends a request with a key, which stays the same while the outcome is unknown. An error then has `isUnknown`.
async function once({ unsettled }, path, body) {
  const call = JSON.stringify([path, body]), earlier = unsettled.get(call), key = earlier ?? newId();
  unsettled.delete(call);
  return ask(path, body, { headers: { "idempotency-key": key } }).catch(error => {
    error.isUnknown = !body.dry_run && (earlier ? !settles(error) : mayBeApplied(error));
    if (error.isUnknown) unsettled.set(call, key);
    throw error;
  });
}

// Retries or dismisses an item, or all items of a kind, and yields each page of the response.
async function* send(own, action, item, options) {
  let page = {};
  do {
    yield page = await once(own, `/v1/failures/${action}`,
      { kind: own.kind, ...item ? { id: item.id } : { all: true, limit: BATCH, after: page.after }, ...options });
  } while (page.after !== undefined);
}

function withWarnings(question, texts) {
  const distinct = [...new Set(texts)], lines = distinct.slice(0, WARNINGS).map(text => `Warning: ${text}.`);
  if (distinct.length > WARNINGS) lines.push(`Choose single items to see ${counted(distinct.length - WARNINGS, "more warning")}.`);
  return [question, ...lines].join("\n\n");
}

// Each of these returns the question to ask before a change, or nothing if the change needs none.
const QUESTIONS = {
  async dismiss(own, item) {
    let count = 0, left = 0, warnings = [];
    for await (const page of send(own, "dismiss", item, { dry_run: true })) {
      count += page.count;
      left += page.rejected.length;
      warnings.push(...page.warnings ?? []);
    }
    // Up to 1.2.0, the module cancels a suspended workflow that is dismissed, and has a warning only for that.
    if (own.isWorkflows && !item && warnings.length > 0)
      throw new Error("The app has an older workflows module, which would cancel the suspended workflows. " +
        "Deploy the app again, or dismiss single items.");
    if (own.isWorkflows && item) {
      await load(own);
      const now = own.rows.find(row => idOf(row) === idOf(item));
      if (now?.error !== item.error) throw new Error("The item has changed since it was shown. Read it again.");
    }
    const what = item ? `item ${item.id}` : counted(count, "item"), rest = left > 0 ? `, and leave ${number(left)}` : "";
    return withWarnings(`Give up the work of ${what} of ${own.kind}${rest}?`, warnings);
  },
  async retry({ kind }, item) {
    if (kind.includes(":")) return; // Only the items of a module have warnings.
    const chosen = item ? [item] : await allItems(kind), warnings = chosen.flatMap(one => one.warning ?? []);
    if (warnings.length > 0)
      return withWarnings(`Retry ${item ? `item ${item.id}` : "all items"} of ${kind}?`, warnings);
  },
};

// More work may fail while the operator reads the question, which is then asked again.
async function isConfirmed(own, action, item) {
  for (let asked, question; (question = await QUESTIONS[action](own, item)) && question !== asked; asked = question)
    if (!confirm(question)) return false;
  return true;
}

// The outcome for one item goes to its row. That for all items goes below their buttons, and each reason to its row.
async function change(own, action, item) {
  const done = DONE[action].toLowerCase(), isChosen = !!item;
  const note = (one, outcome) => own.outcomes.set(idOf(one), { action, at: Date.now(), isChosen, ...outcome });
  const summarize = (...parts) => item || own.signal.aborted || report(...parts);
  let count = 0, rejected = [];
  try {
    if (!await isConfirmed(own, action, item)) return;
    show($("failures-outcome"));
    for await (const page of send(own, action, item)) {
      count += page.count;
      rejected.push(...page.rejected);
      summarize(rejected.length > 0 ? "warn" : "soft", `${DONE[action]} ${counted(count, "item")}. `,
        action === "retry" && count > 0 && "Work that fails again returns to the list. ",
        rejected.length > 0 && `${counted(rejected.length, "item")} left: ${rejected[0].message}`);
    }
    for (const one of item ? [item] : own.rows.filter(row => !row.isGone)) note(one);
    for (const one of rejected) note(one, { tone: "bad", text: `Not ${done}: ${one.message}` });
  } catch (error) {
    const { isUnknown, message } = error, tone = isUnknown ? "warn" : "bad";
    const text = isUnknown ? `Unknown: this may have been ${done}. ${message}` : `Not ${done}: ${message}`;
    if (item) note(item, { tone, text, isUnknown });
    summarize(tone, count > 0 && `${DONE[action]} ${counted(count, "item")}. For the rest: `, text, isUnknown && AGAIN);
  }

  if (!own.signal.aborted) showRows();
  await check(own);
  if (action === "retry") keepChecking(own);
}

// An outcome stays on the page if the list cannot be loaded afterwards.
const check = own => load(own).catch(error => own.signal.aborted ||
  show($("failed-workflows"), h("p.warn", {}, `The list may be outdated. ${error.message}`)));

async function keepChecking(own) {
  const mine = own.checks = {};
  for (const ms of CHECKS_MS) {
    await sleep(ms);
    if (own.signal.aborted || own.checks !== mine) return;
    if (!$("failures").ariaBusy) await check(own);
  }
}

export function open([kind], signal, parameters) {
  const from = parameters.get("after") ?? undefined;
  visit = { kind, from, signal, rows: [], outcomes: new Map(), unsettled: new Map() };
  show($("failed-workflows"));
  for (const id of ["failures-outcome", "failed-title", "failed-actions", "failed-columns", "failed"]) show($(id));
  load(visit).catch(error => signal.aborted || report("bad", error.message));
}

$("failures").onclick = async event => {
  const { action, position } = event.target.dataset;
  if (!action || $("failures").ariaBusy) return;
  if (action === "next") return go(link("failures", visit.kind) + suffix([["after", String(visit.after)]]));
  $("failures").ariaBusy = true;
  await change(visit, action, visit.rows[position]).finally(() => $("failures").ariaBusy = null);
};
