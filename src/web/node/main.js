// The frame of the dashboard: sections, theme, token, and the question to the node once a second.
import { $, clock, facts, h, millis, show } from "./dom.js";
import { ask, holder, role, sleep } from "./http.js";
import { end, forget, marked, rejection, signIn, signOut, token } from "./session.js";
import * as app from "./app.js";
import * as errors from "./errors.js";
import * as events from "./events.js";
import * as failures from "./failures.js";
import * as overview from "./overview.js";
import * as sql from "./sql.js";
import * as state from "./state.js";
import * as stats from "./stats.js";
import * as workflows from "./workflows.js";

const SECTIONS = { overview, errors, state, sql, app, workflows, failures, events };
const REMOVAL_MS = 60000; // A node that still responds this long after its removal has not stopped for that.
let status, heardAt, visit;

// The address is #/SECTION/PART/...?PARAMETERS, so that Back and a reload keep the place. Each section has
// open(parts, signal, parameters), and the signal says when it is left.
function route() {
  const [path, query] = location.hash.split(/\?(.*)/);
  let name, parts;
  try { [, name, ...parts] = path.split("/").map(decodeURIComponent) } catch { /* the overview, then */ }
  if (!Object.hasOwn(SECTIONS, name)) name = "overview";
  if (!$("login").hidden) name = null;
  else if (!history.state) history.replaceState(marked(), "");
  for (const id in SECTIONS) $(id).hidden = id !== name;
  for (const a of document.querySelectorAll("header a")) a.ariaCurrent = a.hash === `#/${name}` ? "page" : null;
  visit?.abort();
  visit = new AbortController();
  SECTIONS[name]?.open(parts, visit.signal, new URLSearchParams(query));
}

async function refresh() {
  const [now, views, figures] = await Promise.all(["/v1/status", "/v1/overview", "/v1/app/stats"]
    .map(at => ask(at, undefined, { ms: 4000 })));
  const detailed = await overview.details(views);
  const before = status;
  status = now;
  heardAt = Date.now();
  show($("gone"));
  show($("node"), facts({
    "This node": `${now.id}, up ${millis(now.uptime_ms)}`, Cluster: now.cluster, Version: now.version,
    "Compatibility level": `${now.level}${now.level_max > now.level ? ` (this node supports ${now.level_max})` : ""}`,
    ...token && { Token: `${holder} (${role})` },
  }));
  overview.update(now, views, detailed);
  app.update(!(views.leader ?? views.node).health.leads && "No leader");
  stats.updateTables(figures.tables, views.sql_tables, now.tables_file.bytes);
  if (!before) events.listen();
  if (!before || before.app.hash !== now.app.hash) route();
}

function showGone(error) {
  const name = status ? `${status.id}, the node of this dashboard,` : "The node of this dashboard";
  const others = status?.configuration.map(server => server.id)
    .filter(id => id !== status.id && overview.responds.get(id) !== false) ?? [];
  const isRejected = error.error || error.status < 500; // A proxy answers 502 or 504 for a dead node.
  const removal = heardAt < overview.ownRemoval?.at + REMOVAL_MS && overview.ownRemoval;
  document.title = `${removal.isDone ? "Removed" : "No answer"} · Moonclave`;
  app.update("No answer");
  $("gone").classList.toggle("expected", !!removal);
  if (removal) {
    $("dialog").close();
    return show($("gone"), h("h2", {}, name, removal.isDone ? " was removed from the cluster, and has stopped"
      : " has stopped after you asked to remove it, as a removed node does"),
    others.length > 0 && `To see the remaining members, open the dashboard of ${others.join(" or ")}.`);
  }
  show($("gone"), h("h2", {}, name, isRejected ? ` rejects: ${error.message}` : " does not respond"),
    heardAt && `What you see is from ${clock(heardAt)}. `,
    others.length > 0 && `The cluster may be fine: open the dashboard of ${others.join(" or ")}. `,
    "This page keeps trying.");
}

function showLogin(error) {
  if (token || status) return end(error.message);
  forget();
  $("login").hidden = false;
  $("plain").hidden = isSecureContext;
  document.title = "Sign in · Moonclave";
  show($("gone"));
  show($("rejection"), rejection);
  route();
  $("login").token.focus();
}

const system = matchMedia("(prefers-color-scheme: dark)");
function paint() {
  const dark = localStorage.theme ? localStorage.theme === "dark" : system.matches;
  document.documentElement.classList.toggle("dark", dark);
  show($("theme"), dark ? "Light theme" : "Dark theme");
  $("theme").onclick = () => {
    localStorage.theme = dark !== system.matches ? "" : dark ? "light" : "dark";
    paint();
  };
}

// One gesture is one action. By the second click of a double click, another item or another page may be under the
// pointer, and a key that is held down would repeat a command.
function drop(event) {
  event.preventDefault();
  event.stopPropagation();
}
addEventListener("click", event => event.detail > 1 && event.target.closest("button, a") && drop(event), true);
addEventListener("keydown", event => event.repeat && event.key === "Enter" && drop(event), true);

paint();
system.onchange = paint;
onhashchange = () => status && route();
$("login").onsubmit = event => {
  event.preventDefault();
  signIn($("login").token.value.trim());
};
$("identity").onclick = signOut;
$("identity").hidden = !token;
for (; $("login").hidden; await sleep(1000)) {
  await refresh().catch(error => error.status === 401 ? showLogin(error) : showGone(error));
}
