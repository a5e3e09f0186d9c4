// Health, members and charts, and the changes that an operator can make to the members.
import { $, badge, bytes, facts, h, link, micros, millis, moment, number, short, show } from "./dom.js";
import { SPAN_MS, chart } from "./chart.js";
import { elections } from "./events.js";
import { ask, lacks, mayBeApplied } from "./http.js";
import * as traffic from "./traffic.js";
import { modulesOf } from "./workflows.js";

const STATES = {
  healthy: ["Healthy", "good", "M5 13l5 5L19 7"],
  degraded: ["Degraded", "warn", "M12 4v10m0 5v.5"],
  app_degraded: ["The app needs attention", "warn", "M12 4v10m0 5v.5"],
  unavailable: ["Unavailable", "bad", "M6 6l12 12M6 18L18 6"],
  unknown: ["No word from the leader", "warn", "M5 12h.5m6 0h.5m6 0h.5"],
};
const CALLS_NAMED = 3; // More would push the charts off the first screen.
const latencies = new Map(); // by time. Only a leader measures them, so they are kept when the leader changes
// The list of workflows that a problem of such a module is about, by the problem's code.
const WORKFLOWS = { failing: "failing", suspended: "suspended", slow: "running", not_taken: "running" };
let own, members, failing, appHash, workflowModules = [];

export const responds = new Map(); // by id, as last reported. Only a leader knows it of every member.
export let ownRemoval; // the time `at` which the operator has asked here to remove this node, and whether that `isDone`

// The overview is the same for every role, so it lacks the details of the app's problems. This fetches them.
export async function details({ leader, node }) {
  if (lacks("operate") || !(leader ?? node).health.problems.some(one => one.detail)) return [];
  return (await ask("/v1/health", undefined, { ms: 4000 }).catch(() => ({}))).problems ?? [];
}

export function update(status, { leader, node }, detailed) {
  const { health } = leader ?? node;
  if (appHash !== status.app.hash && health.problems.some(one => one.severity)) {
    appHash = status.app.hash;
    ask("/v1/app").then(app => workflowModules = modulesOf(app), () => appHash = null);
  }
  own = node;
  members = (leader ?? node).members;
  for (const { id, heard } of members) if (heard !== null) responds.set(id, heard);
  failing = health.problems.flatMap(one => one.call ?? []);
  for (const view of [node, leader ?? node]) {
    const skew = node.health.wall_ms - view.health.wall_ms;
    for (const sample of view.samples.filter(sample => sample.p99_us && !latencies.has(sample.time_ms)))
      latencies.set(sample.time_ms, { ...sample, time_ms: sample.time_ms + skew });
  }
  for (const [key, sample] of latencies) if (sample.time_ms < node.health.wall_ms - SPAN_MS) latencies.delete(key);

  showHealth(health, node.health, detailed);
  show($("figures"), facts({
    Leader: health.leader || "none", Term: number(status.term), "Commit index": number(status.commit_index),
    "Data size": [bytes(status.state_bytes + status.tables_file.bytes),
      status.tables_file.bytes > 0 && h("small", {}, `${bytes(status.state_bytes)} in memory`)],
    "App hash": status.app.loaded ? status.app.hash.slice(0, 8) : "none",
  }));
  show($("seen"), `as ${health.id} sees them`);
  show($("members"), members.map(member => row(member, health, status.id)));
  open();
}

function remedy(name) {
  const href = `docs/problems#${name}`;
  return name ? [" ", h("small", {}, "Remedy: ", h("a", { href }, name))] : [];
}

function workflowsOf(problem) {
  const [module, code] = problem.code.split(".");
  return workflowModules.includes(module) &&
    [" ", h("a", { href: link("workflows", module, WORKFLOWS[code] ?? "all") }, "Show the workflows")];
}

const failingCalls = () => [
  failing.slice(0, CALLS_NAMED).map(({ kind, name, since_ms, nodes }) => h("p.bad", {},
    `The ${kind} `, h("b", {}, name), ` has been failing since ${moment(since_ms)}, on ${nodes.join(", ")}. `,
    h("a", { href: link("errors", kind, name) }, "Show the error"))),
  failing.length > CALLS_NAMED && h("p.bad", {}, "More failing calls are listed below."),
];

const zones = fatal => !fatal ? "" : fatal.length ? `, but not of zone ${fatal.join(" or ")}` : " or of any zone";

// The leader knows most about the cluster, but not the problems within this node.
function showHealth(best, local, detailed) {
  const isSound = health => health.state === "healthy" || health.state === "app_degraded";
  const state = !isSound(best) ? best.state : !best.leads ? "unknown" : isSound(local) ? best.state : local.state;
  const [word, tone, d] = STATES[state];
  // Only the app's problems have a severity, and several of them may have the same code.
  const problems = new Map([...best.problems, ...local.problems].filter(one => !one.severity)
    .map(one => [`${one.id} ${one.code}`, one]));
  const ofApp = best.problems.filter(one => one.severity && !one.call).map(one => {
    const at = detailed.findIndex(other => other.code === one.code);
    return { ...one, detail: at < 0 ? lacks("operate") && one.detail : detailed.splice(at, 1)[0].detail };
  });
  const summary = best.survives == null || state === "unavailable" ? best.text.replace(/^[\w ]+: /, "")
    : `${best.voters_good} of ${best.voters} voters in service. The cluster ` +
      (best.survives > 0 ? `survives the loss of ${best.survives}${zones(best.fatal_zones)}.` : "stops if a voter is lost.");
  document.title = `${word} · ${local.id} · Moonclave`;
  show($("health"), h(`svg.sign.${tone}`, { viewBox: "0 0 24 24", "aria-hidden": true }, h("path", { d })),
    h("div", {}, h("h1", { "aria-live": "polite" }, word), h("p.soft", {}, summary), failingCalls(),
      [...problems.values(), ...ofApp].map(one =>
        h(one.note ? "p.soft" : one.severity === "critical" ? "p.bad" : "p.warn", {}, `${one.id} ${one.text}`,
          workflowsOf(one), one.detail && [h("br", {}), h("small", {}, one.detail)], remedy(one.remedy))),
      !problems.size && !ofApp.length && best.remedy ? h("p.soft", {}, remedy(best.remedy)) : []));
}

function row(member, health, self) {
  const { id, heard } = member, good = health.servers.find(server => server.id === id)?.good;
  const labels = Object.entries(member.labels ?? {}).map(pair => " " + pair.join("="));
  const wanted = member.wanted === "replica" ? "learner" : member.wanted;
  const isSettled = !wanted || wanted === member.role || wanted === member.state;
  const orders = [member.pin && `pinned as a ${member.pin}`, member.drained && "drained",
    !isSettled && `wanted: ${member.wanted}`].filter(Boolean);
  return h("tr", {},
    h("td", {}, h("b", {}, id), h("small", {}, id === self && " this node", labels)),
    h("td", {}, heard === null ? badge("soft", "Unknown") : !heard ? badge(member.drained ? "soft" : "bad", "No answer")
      : member.state === "leader" ? badge("accent", "★ Leader")
      : good ? badge("good", "Follower") : badge("warn", "Impaired")),
    h("td.wide", {}, [member.role, ...orders].join(", "), member.reason && h("div", {}, h("small", {}, member.reason))),
    h("td.wide", {}, h("code", {}, member.address)),
    // A new leader does not know the log of a node that has never answered it.
    h("td.number.wide", {}, number(member.match || null)), h("td.number", {}, number(member.match ? member.lag : null)),
    h("td.number.wide", {}, millis(heard || member.match ? member.contact_ms : null)),
    h("td.number", {}, h("button", { "aria-label": `Manage ${id}`, onclick: () => manage(id) }, "Manage")));
}

export function open() {
  traffic.refresh(failing);
  draw();
}

function draw() {
  if ($("overview").hidden) return;
  traffic.draw();
  const now = own.health.wall_ms, minutes = Math.ceil((now - own.samples[0]?.time_ms) / 60000);
  const axis = { now, step: 2000, span: Math.min(SPAN_MS, (minutes > 1 ? minutes : 1) * 60000), marks: elections };
  chart($("commits"), {
    ...axis, title: "Commits per second", samples: own.samples, format: short, empty: "No samples yet",
    series: [{ name: "", tone: "accent", of: sample => sample.commits * 1000 / sample.span_ms }],
  });
  chart($("latency"), {
    ...axis, title: "Commit latency", format: micros, empty: "No commits were measured",
    samples: [...latencies.values()].sort((a, b) => a.time_ms - b.time_ms),
    series: [{ name: "median", tone: "accent", of: sample => sample.p50_us },
      { name: "p99", tone: "second", of: sample => sample.p99_us }],
  });
}

// ---- changes ----

// A dialog that sends `given` and its fields to /v1/admin/ACTION.
function order(title, given, fields) {
  const problem = h("p.bad", { role: "alert" }, lacks("operate"));
  const confirm = h("button.primary", { disabled: !!lacks("operate") }, "Confirm");
  async function onsubmit(event) {
    event.preventDefault();
    if (confirm.ariaDisabled) return;
    const { action, ...body } = { ...given, ...Object.fromEntries(new FormData(event.target)) };
    confirm.ariaDisabled = true;
    show(problem);
    const removesSelf = action === "remove" && body.id === own.health.id;
    if (removesSelf) ownRemoval = { at: Date.now() }; // The node may stop before it responds.
    try {
      await ask(`/v1/admin/${action}`, body);
      if (removesSelf) ownRemoval = { at: Date.now(), isDone: true };
      if (confirm.isConnected) $("dialog").close();
    } catch (error) {
      if (removesSelf && !mayBeApplied(error)) ownRemoval = null;
      show(problem, mayBeApplied(error) && "Unknown: the change may have been made. ", error.message);
    }
    confirm.ariaDisabled = null;
  }
  $("dialog").replaceChildren(h("form.padded", { onsubmit, autocomplete: "off" }, h("h1", { id: "question" }, title), fields, problem,
    h("div.row", {}, confirm, h("button", { type: "button", onclick: () => $("dialog").close() }, "Cancel"))));
  $("dialog").showModal();
}

function manage(id) {
  const { role, state, pin } = members.find(member => member.id === id);
  const choice = (value, text, effect) => h("label.choice", {},
    h("input", { type: "radio", name: "action", value, required: true }), text, h("small", {}, effect));
  order(`Manage ${id}`, { id }, [
    role === "voter" && state !== "leader" && !!own.health.leader && responds.get(id) &&
      choice("transfer", "Make it the leader", "Requests wait for a moment."),
    role === "voter" ? choice("demote", "Demote it to a learner", "The node keeps its copy, and is pinned as a learner.")
      : choice("promote", "Promote it to a voter", "The node is pinned as a voter, and votes once it has caught up."),
    pin && choice("unpin", "Release its pin", "The membership policy decides its role again."),
    choice("remove", "Remove it from the cluster",
      id === own.health.id ? "The node stops, and so does this dashboard, which it serves." : "The node stops."),
  ]);
}

$("add").onclick = () => order("Add a node", { action: "add" }, [
  h("p", {}, "Start the new node with its own id and address, and with:"),
  h("pre", {}, `--join ${own.health.leader_address || "ADDRESS"}`),
  h("p", {}, "The node then joins by itself. Use the fields below only if it does not appear among the members."),
  h("label", {}, "Id", h("input", { name: "id", required: true })),
  h("label", {}, "Address", h("input", { name: "address", required: true, placeholder: "host:port" })),
]);
onresize = draw;
