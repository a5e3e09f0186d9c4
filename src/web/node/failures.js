// Background work that has failed: its kinds, or the items of one kind, which is the part of the address. Its
// parameter `after` selects a page. The section asks only when it is opened and after each action, because every
// request is recorded as an audit event.
import { $, clock, coloured, counted, go, h, link, number, show, suffix } from "./dom.js";
import { ask, lacks } from "./http.js";
import { modulesOf } from "./workflows.js";

const PAGE = 50, BATCH = 200, SHOWN = 2000, WARNINGS = 10; // items, items, characters, warnings
const DONE = { retry: "Retried", dismiss: "Dismissed" };
let kind, from, items, after, latest, isBusy;

const time = ms => ms && `${new Date(ms).toLocaleDateString("sv")} ${clock(ms)}`;
const report = (tone, ...text) => show($("failures-outcome"), h(`span.${tone}`, {}, text));
const button = (action, text, position) => h("button", { "data-action": action, "data-position": position }, text);

function kindRow({ kind, count, error }) {
  return h("tr", {}, h("td", {}, h("a", { href: link("failures", kind) }, kind)), h("td.number", {}, number(count)),
    h("td", {}, h("code.bad", {}, error)));
}

function itemRow(item, position) {
  const text = item.arguments_omitted ? "(too large or too deep to list)" : JSON.stringify(item.arguments) ?? "";
  return h("tr", {}, h("td", {}, item.id, h("div", {}, h("small", {}, time(item.due ?? item.failed)))),
    h("td.number", {}, number(item.count)),
    h("td", {}, h("code.bad", {}, item.error), item.warning && h("div", {}, h("small", {}, `Warning: ${item.warning}.`)),
      h("div", {}, h("code", {}, coloured(text.slice(0, SHOWN)), text.length > SHOWN && "…"))),
    h("td", {}, h("div.row", {}, button("retry", "Retry", position), button("dismiss", "Dismiss", position))));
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

async function load() {
  const mine = latest = {};
  if (lacks("operate")) throw new Error(lacks("operate"));
  const page = await (kind ? askItems(kind, PAGE, from) : ask("/v1/failures"));
  const workflows = kind ? [] : await troubledWorkflows()
    .catch(error => [h("p.warn", {}, `The workflows cannot be counted: ${error.message}`)]);
  if (latest !== mine) return;
  show($("failed-workflows"), workflows);
  ({ items, after } = page);
  show($("failed-title"), kind ? [h("a", { href: link("failures") }, "All kinds"), " / ",
    from ? h("a", { href: link("failures", kind) }, kind) : kind, `: ${counted(page.count, "item")}`]
    : page.kinds.length > 0 ? counted(page.kinds.length, "kind")
    : workflows.length > 0 ? "No other background work has failed." : "No background work has failed.");
  show($("failed-actions"), after !== undefined && button("next", "Next"),
    page.count > 0 && [button("retry", "Retry all"), button("dismiss", "Dismiss all")]);
  show($("failed-columns"), h("th", {}, kind ? "Id" : "Kind"), h("th.number", {}, kind ? "Failures" : "Items"),
    h("th", {}, kind ? "Error and arguments" : "First error"), kind && h("th", { "aria-label": "Actions" }));
  show($("failed"), kind ? items.map(itemRow) : page.kinds.map(kindRow));
}

// Retries or dismisses an item, or all items of a kind, and yields each page of the response.
async function* send(action, of, item, options) {
  let page = {};
  do {
    yield page = await ask(`/v1/failures/${action}`,
      { kind: of, ...item ? { id: item.id } : { all: true, limit: BATCH, after: page.after }, ...options },
      { headers: { "idempotency-key": crypto.getRandomValues(new Uint32Array(4)).join("-") } });
  } while (page.after !== undefined);
}

function withWarnings(question, texts) {
  const distinct = [...new Set(texts)], lines = distinct.slice(0, WARNINGS).map(text => `Warning: ${text}.`);
  if (distinct.length > WARNINGS) lines.push(`Choose single items to see ${counted(distinct.length - WARNINGS, "more warning")}.`);
  return [question, ...lines].join("\n\n");
}

// Each of these returns the question to ask before a change, or nothing if the change needs none.
const QUESTIONS = {
  async dismiss(of, item) {
    let count = 0, warnings = [];
    for await (const page of send("dismiss", of, item, { dry_run: true })) {
      count += page.count;
      warnings.push(...page.warnings ?? []);
    }
    return withWarnings(`Give up the work of ${item ? `item ${item.id}` : counted(count, "item")} of ${of}?`, warnings);
  },
  async retry(of, item) {
    if (of.includes(":")) return; // Only the items of a module have warnings.
    const chosen = item ? [item] : await allItems(of), warnings = chosen.flatMap(one => one.warning ?? []);
    if (warnings.length > 0)
      return withWarnings(`Retry ${item ? `item ${item.id}` : "all items"} of ${of}?`, warnings);
  },
};

// More work may fail while the operator reads the question, which is then asked again.
async function isConfirmed(action, of, item) {
  for (let asked, question; (question = await QUESTIONS[action](of, item)) && question !== asked; asked = question)
    if (!confirm(question)) return false;
  return true;
}

async function change(action, item) {
  const of = kind;
  if (!await isConfirmed(action, of, item)) return;
  let count = 0, rejected = [];
  for await (const page of send(action, of, item)) {
    count += page.count;
    rejected.push(...page.rejected);
    report(rejected.length > 0 ? "bad" : "good", `${DONE[action]} ${counted(count, "item")}. `,
      rejected.length > 0 && `${counted(rejected.length, "item")} left: ${rejected[0].message}`);
  }
  await load();
}

export function open(parts, _, parameters) {
  [kind] = parts;
  from = parameters.get("after") ?? undefined;
  show($("failed-workflows"));
  for (const id of ["failures-outcome", "failed-title", "failed-actions", "failed-columns", "failed"]) show($(id));
  load().catch(error => report("bad", error.message));
}

$("failures").onclick = async event => {
  const { action, position } = event.target.dataset;
  if (!action || isBusy) return;
  if (action === "next") return go(link("failures", kind) + suffix([["after", String(after)]]));
  isBusy = true;
  await change(action, items[position]).catch(error => report("bad", error.message));
  isBusy = false;
};
