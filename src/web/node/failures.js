// Background work that has failed: its kinds, or the items of one kind, which is the part of the address. The section
// asks only when it is opened and after each action, because every request is recorded as an audit event.
import { $, clock, coloured, counted, h, link, number, show } from "./dom.js";
import { ask, lacks } from "./http.js";

const PAGE = 50, BATCH = 200, SHOWN = 2000, NAMED = 10; // items, items, characters, workflows
const DONE = { retry: "Retried", dismiss: "Dismissed" };
let kind, items, after, latest;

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
    h("td", {}, h("code.bad", {}, item.error),
      h("div", {}, h("code", {}, coloured(text.slice(0, SHOWN)), text.length > SHOWN && "…"))),
    h("td", {}, h("div.row", {}, button("retry", "Retry", position), button("dismiss", "Dismiss", position))));
}

async function load(from) {
  const mine = latest = {};
  if (lacks("operate")) throw new Error(lacks("operate"));
  const query = kind ? new URLSearchParams({ kind, limit: PAGE, ...from !== undefined && { after: from } }) : "";
  const page = await ask(`/v1/failures?${query}`);
  if (latest !== mine) return;
  ({ items, after } = page);
  show($("failed-title"), kind ? [h("a", { href: link("failures") }, "All kinds"), ` / ${kind}: ${counted(page.count, "item")}`]
    : page.kinds.length > 0 ? counted(page.kinds.length, "kind") : "No background work has failed.");
  show($("failed-actions"), after !== undefined && button("next", "Next"),
    page.count > 0 && [button("retry", "Retry all"), button("dismiss", "Dismiss all")]);
  show($("failed-columns"), h("th", {}, kind ? "Id" : "Kind"), h("th.number", {}, kind ? "Failures" : "Items"),
    h("th", {}, kind ? "Error and arguments" : "First error"), kind && h("th", { "aria-label": "Actions" }));
  show($("failed"), kind ? items.map(itemRow) : page.kinds.map(kindRow));
}

// The scheduler's message is the only sign that a retry starts a workflow again.
const restartsWorkflow = item => /^the workflow .* has failed: /.test(item.error);

// Retries or dismisses an item, or all items of a kind, and yields each page of the response.
async function* send(action, of, item, options) {
  let page = {};
  do {
    yield page = await ask(`/v1/failures/${action}`,
      { kind: of, ...item ? { id: item.id } : { all: true, limit: BATCH, after: page.after }, ...options },
      { headers: { "idempotency-key": crypto.getRandomValues(new Uint32Array(4)).join("-") } });
  } while (page.after !== undefined);
}

// Returns the part of the question that names the workflows which a dismissal can compensate.
async function compensated(of, item) {
  const byId = new Map();
  for await (const page of send("dismiss", of, item, { dry_run: true }))
    for (const workflow of page.compensates ?? []) byId.set(workflow.id, workflow);
  if (byId.size === 0) return "";
  const all = [...byId.values()].sort((a, b) => b.children - a.children), rest = all.slice(NAMED);
  const family = total => total > 0 ? ` with ${number(total)} ${total === 1 ? "child" : "children"} and any descendants` : "";
  const names = all.slice(0, NAMED).map(one => `${one.id} (${one.name})${family(one.children)}`);
  if (rest.length > 0)
    names.push(counted(rest.length, "more workflow") + family(rest.reduce((sum, one) => sum + one.children, 0)));
  return " This cancels suspended workflows, whose parents fail too unless they catch that."
    + ` It can run the compensations of ${names.join(", ")}.`;
}

// More workflows may be suspended while the operator reads the question, which is then asked again.
async function confirmDismissal(question, of, item) {
  for (let named, current; (current = await compensated(of, item)) !== named; named = current)
    if (!confirm(question + current)) return false;
  return true;
}

async function change(action, item) {
  const what = item ? `item ${item.id}` : "all items", of = kind;
  if (action === "dismiss" && !await confirmDismissal(`Give up the work of ${what} of ${of}?`, of, item)) return;
  if (action === "retry" && (item ? [item] : items).some(restartsWorkflow)
    && !confirm(`Retry ${what} of ${of}? This restarts failed workflows, and repeats steps that were compensated.`)) return;
  let count = 0, rejected = [];
  for await (const page of send(action, of, item)) {
    count += page.count;
    rejected.push(...page.rejected);
    report(rejected.length > 0 ? "bad" : "good", `${DONE[action]} ${counted(count, "item")}. `,
      rejected.length > 0 && `${counted(rejected.length, "item")} left: ${rejected[0].message}`);
  }
  await load();
}

export function open(parts) {
  [kind] = parts;
  for (const id of ["failures-outcome", "failed-title", "failed-actions", "failed-columns", "failed"]) show($(id));
  load().catch(error => report("bad", error.message));
}

$("failures").onclick = event => {
  const { action, position } = event.target.dataset;
  if (action) (action === "next" ? load(after) : change(action, items[position])).catch(error => report("bad", error.message));
};
