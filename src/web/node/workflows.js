// The modules of the kind "workflows": a page of the list, or one workflow. The parts of the address are the module's
// name, a status, "failing" or "all", and an id. Its parameters are the fields of the search, and an `after` for each
// page that Next has led to. The section asks once a second: a live query would replay the listed workflows after each
// command, and take one of the browser's six connections.
import { suggest } from "./app.js";
import { $, badge, clock, coloured, counted, facts, go, h, link, number, offer, show, suffix } from "./dom.js";
import { ask, parse, sleep } from "./http.js";

const SHOWN = 20000, FOLDED = 160; // characters of a value
const CHILDREN_SHOWN = 20;
const TONES = { running: "accent", compensating: "warn", suspended: "bad", done: "good", failed: "bad", cancelled: "soft" };
let lines, module, status; // `lines` has the source text by "FILE:LINE"
let search, trail; // the fields of the search as pairs, and the `after` of each page as JSON

export const modulesOf = app => Object.keys(app.kinds ?? {}).filter(name => app.kinds[name] === "workflows").sort();
const address = (pages, ...parts) =>
  link("workflows", ...parts) + suffix([...search, ...pages.map(after => ["after", after])]);

const query = (name, body) => ask(`/v1/query/${module}.${name}`, body, { ms: 10000 });
const time = ms => `${new Date(ms).toLocaleDateString("sv")} ${clock(ms)}`;
const title = step => step.name ? `${step.kind} ${JSON.stringify(step.name)}` : step.kind;
const linkTo = id => h("a", { href: address(trail, module, status, id) }, id);
const statusOf = run => [badge(TONES[run.status], run.status), run.cancelling && [" ", badge("warn", "cancelling")],
  run.failing_calls && [" ", badge("warn", "failing")]];

function json(value, indent) {
  const text = JSON.stringify(value, null, indent);
  return [coloured(text.slice(0, SHOWN)), text.length > SHOWN && " … the rest is not shown"];
}

function position(wait) {
  const at = wait.line && `${wait.file}:${wait.line}`;
  const notes = [at, wait.due && `until ${time(wait.due)}`,
    wait.progress && `${wait.progress.done} of ${wait.progress.total} done, ${wait.progress.open} open`,
    wait.key && (wait.leased ? `a worker has attempt ${wait.attempt}` : `attempt ${wait.attempt + 1} has not begun`),
    wait.key && `idempotency key ${wait.key}`];
  return h("div", {}, h("code", {}, lines[at] ?? title(wait)), h("small", {}, notes.filter(Boolean).join(" · ")),
    wait.failure && h("p.warn", {}, `Last failure: ${wait.failure}`));
}

// ---- the list ----

function outcome({ result, error }) {
  const text = JSON.stringify(error ?? result) ?? "";
  return h(error ? "code.bad" : "code", {}, text.slice(0, FOLDED), text.length > FOLDED && "…");
}

const row = run => h("tr", {}, h("td", {}, linkTo(run.id)),
  h("td.wide", {}, run.name), h("td", {}, statusOf(run)),
  h("td", {}, run.problem ? h("code.bad", {}, run.problem) : run.ended ? outcome(run) : run.waits.map(position)),
  h("td.wide", {}, h("time", {}, time(run.started))));

function askList() {
  const { prefix, name, age } = Object.fromEntries(search);
  const filters = { prefix, name: name || undefined, ...Object.fromEntries(new URLSearchParams(age)) };
  return Promise.all([filters, query("counts", {}), query("list", {
    status: TONES[status] && status, failing: status === "failing", ...filters, after: trail[0] && parse(trail.at(-1)),
  })]);
}

function showList([filters, counts, page], modules) {
  const all = Object.keys(TONES).reduce((sum, name) => sum + counts[name], 0);
  const tab = (text, current, ...to) => h("a", { href: address([], ...to), "aria-current": current }, text);
  show($("statuses"), modules.length > 1 && modules.map(name => tab(h("b", {}, name), name === module, name)),
    ["all", ...Object.keys(TONES), "failing"]
      .map(name => tab(`${name} ${number(counts[name] ?? all)}`, name === status, module, name)));
  const order = filters.order || filters.name || filters.min_age_ms || status === "failing"
    ? `${filters.order ?? "oldest"} first` : "in the order of the ids";
  show($("listed"), page.workflows.length > 0 ? `Page ${trail.length + 1}, ${order}.` : "None.",
    ` ${counted(counts.calls, "open call")}, ${number(counts.queued)} queued.`);
  show($("runs"), page.workflows.map(row));
  offer($("earlier"), trail.length > 0 && address(trail.slice(0, -1), module, status));
  offer($("later"), page.after && address([...trail, JSON.stringify(page.after)], module, status));
}

// ---- one workflow ----

function stepRow(step, wait) {
  const [tone, state] = step.failed ? ["bad", "failed"] : step.error ? ["bad", "rejected"]
    : step.dropped ? ["soft", wait ? "stopping" : "dropped"]
    : step.done ? ["good", "done"] : wait || step.kind !== "compensation" ? ["accent", "waits"] : ["soft", "registered"];
  const value = step.error ?? step.result ?? step.input, text = JSON.stringify(value);
  return h("tr", {}, h("td.soft", {}, step.place),
    h("td", {}, title(step), step.compensation && h("small", {}, ` compensation: ${step.compensation}`)),
    h("td", {}, badge(tone, state)),
    h("td.wide", {}, text && (text.length <= FOLDED ? h("code", {}, json(value))
      : h("details", {}, h("summary", {}, text.slice(0, 60), "…"), h("code", {}, json(value))))));
}

function childrenCard(run, children) {
  return h("div.card", {}, h("div.head", {}, h("h2", {}, "Children"), children.length < run.child_count &&
    h("small", {}, `${children.length} of ${number(run.child_count)}, beginning with those that have not succeeded.`)),
  h("table", {}, h("tbody", {}, children.map(row))));
}

// Returns a workflow and some of its children. Those that need attention must not get lost among thousands of others.
async function askRun(id) {
  const run = await query("get", { id }), children = new Map();
  for (const status of ["suspended", "failed", "compensating", "running", "cancelled", "done"]) {
    const limit = Math.min(run.child_count ?? 0, CHILDREN_SHOWN) - children.size;
    if (limit <= 0) break;
    for (const child of (await query("list", { parent: id, status, limit })).workflows) children.set(child.id, child);
  }
  return [run, [...children.values()]];
}

function advice(run, commands) {
  const calls = run.waits.filter(wait => wait.key);
  if (run.ended) return commands.includes("rerun") && "A rerun starts this workflow again with new idempotency keys, " +
    "so it repeats any effect that was not compensated. Signals that it has received must be sent again.";
  if (calls.some(wait => wait.kind === "compensation" && wait.failure)) return "The compensation is tried again by " +
    "itself. If it cannot succeed, do its work by hand, and retry with skip to leave it out.";
  return run.cancelling && calls.some(wait => wait.kind === "call") && "The cancellation waits for the outcome of the " +
    "call, which may have had its effect. Cancel with force to abandon the call and to compensate now.";
}

function showRun([run, children]) {
  const commands = run.ended ? run.status === "done" || run.parent || !run.revision ? ["delete"] : ["rerun", "delete"]
    : run.cancelling || run.error ? ["cancel", "retry"] : ["signal", "cancel", "retry"];
  const part = (name, ...body) => h("div", {}, h("small", {}, name), body);
  $("run").onclick = ({ target }) => { // the links lead to the commands' forms
    const name = commands.find(name => target.hash === link("app", "command", `${module}.${name}`));
    const awaited = run.waits.find(wait => name === "signal" && wait.kind === "wait");
    // The module rejects a decision if the workflow has changed since this page has shown it.
    if (name) suggest(target.hash, { id: run.id, if_revision: run.revision, name: awaited?.name }, location.hash);
  };
  show($("run"), h("a", { href: address(trail, module, status) }, "Back to the list"),
    h("div.card.padded", {},
      h("div.row", {}, h("h2", {}, run.id), statusOf(run), commands.map(name =>
        h("a", { href: link("app", "command", `${module}.${name}`) }, name[0].toUpperCase(), name.slice(1), "…"))),
      h("p", {}, advice(run, commands)),
      h("dl", {}, facts({ Workflow: run.name, Version: run.version, Started: time(run.started),
        ...run.ended && { Ended: time(run.ended) }, ...run.unread && { "Unread signals": run.unread } })),
      run.parent && part("Parent", h("div", {}, linkTo(run.parent))),
      run.problem && part("Problem", h("pre.bad", {}, run.problem, run.traceback && `\n${run.traceback}`)),
      run.waits.length > 0 && part("Waits at", run.waits.map(position)),
      Object.entries({ Input: run.input, Result: run.result, Error: run.error, "Unread signals": run.signals[0] &&
        run.signals }).map(([name, value]) => value !== undefined && part(name, h("pre", {}, json(value, 2))))),
    children.length > 0 && childrenCard(run, children),
    h("div.card", {}, h("div.head", {}, h("h2", {}, "Steps"),
      run.status === "done" && h("small", {}, "A workflow that is done keeps no steps.")),
    run.steps.length > 0 && h("table", {},
      h("thead", {}, h("tr", {}, h("th", {}, "Place"), h("th", {}, "Step"), h("th", {}, "State"),
        h("th.wide", {}, "Value"))),
      h("tbody", {}, run.steps.map(step => stepRow(step, run.waits.some(wait => wait.place === step.place)))))));
}

// ---- the section ----

export async function open([name, wanted, id], signal, parameters) {
  const complain = error => show($("trouble"), h("span.bad", {}, error.message));
  const inside = $("workflows").contains(document.activeElement);
  $("listing").hidden = id !== undefined || !module;
  $("run").hidden = id === undefined;
  show($("run"));
  show($("trouble"));
  if (inside && id !== undefined) $("run").focus();
  for (const field of $("search").querySelectorAll("[name]")) field.value = parameters.get(field.name) ?? "";
  [search, trail] = [[...new FormData($("search"))], parameters.getAll("after")];
  const app = await ask("/v1/app").catch(complain);
  if (!app || signal.aborted) return;
  const modules = modulesOf(app);
  if (modules.length === 0) {
    $("listing").hidden = true;
    return show($("trouble"), "The app uses no ", h("a", { href: "docs/workflows" }, "workflows"), ".");
  }
  lines = app.waiting_lines;
  module = modules.includes(name) ? name : modules[0];
  status = Object.hasOwn(TONES, wanted) || wanted === "failing" ? wanted : "all";
  $("listing").hidden = id !== undefined;

  for (; !signal.aborted; await sleep(1000)) {
    if (document.hidden) continue;
    try {
      const result = await (id !== undefined ? askRun(id) : askList());
      if (signal.aborted) return;
      show($("trouble"));
      (id !== undefined ? showRun : showList)(result, modules);
    } catch (error) {
      if (!signal.aborted) complain(error);
      if (error.status === 401 || error.status === 403) return;
    }
  }
}

$("search").onsubmit = event => {
  event.preventDefault();
  go(link("workflows", module, status) + suffix([...new FormData(event.target)]));
};
