// A form for each query and command, made from GET /v1/app. The parts of the address are the kind and the name.
import { $, badge, clock, coloured, h, link, millis, show } from "./dom.js";
import { ask, follow, lacks, mayBeApplied, parse, settles, sleep } from "./http.js";
import { marked, newId, root, storageKey, token } from "./session.js";

const SHOWN = 200000; // characters of a result
const EMPTY = '""'; // what to type for the empty string, since an empty field leaves its argument out
// The tab's storage has the drafts of the forms, and the key of each command whose outcome is unknown. A draft belongs to
// an entry of the history, so Back, a reload and a deploy keep it. A new visit begins with a fresh form, because an option
// such as `force` was meant for the previous workflow.
const DRAFTS = storageKey("drafts"), UNSETTLED = storageKey("unsettled"), DRAFTS_MAX = 50;
let suggestion;
let outage = false;
let showWatched = null; // shows the outcome of the watched query again, while its stream is open

// A live query's stream stays open without a leader, and while the node hangs. `why` names such an outage, or is false.
export function update(why) {
  outage = why;
  showWatched?.();
}

export async function open([kind, name], signal) {
  show($("call"));
  report("Nothing has run yet");
  const app = await ask("/v1/app").catch(fail);
  if (!app || signal.aborted) return;
  if (app.roles_unknown) { // until the node has loaded api.lua, it also lists the internal names
    show($("call"), "The node has not loaded the app's access rules yet.");
    await sleep(250);
    return signal.aborted || open([kind, name], signal);
  }
  showRoutes(app.access.routes);
  const calls = [...app.queries.map(one => ["query", one]), ...app.commands.map(one => ["command", one])];
  const modules = Object.keys(app.modules ?? {}).sort();
  const callsOf = module => calls.filter(([, one]) => modules.find(its => one.startsWith(`${its}.`)) === module);
  const isCurrent = ([its, one]) => its === kind && one === name;
  const isNamed = calls.some(isCurrent);
  if (!isNamed) [kind, name] = callsOf()[0] ?? calls[0] ?? [];
  const links = list => Object.entries({ query: "Queries", command: "Commands" }).map(([its, heading]) => {
    const some = list.filter(call => call[0] === its);
    return some.length > 0 && [h("h2", {}, heading),
      some.map(call => h("a", { href: link("app", ...call), "aria-current": isCurrent(call) }, call[1]))];
  });
  const chosen = $("names").contains(document.activeElement);
  show($("names"), links(callsOf()), modules.map(module => callsOf(module).length > 0 &&
    h("details", { open: callsOf(module).some(isCurrent) }, h("summary", {}, `Module ${module}`), links(callsOf(module)))));
  if (!kind) return show($("call"), "This node has no queries or commands yet.");
  form(app, kind, name, signal);
  const { top } = $("call").getBoundingClientRect(); // On a phone, the form is below all the names.
  if (isNamed && (top < 0 || top > innerHeight / 3)) $("call").scrollIntoView();
  if (chosen) $("call").querySelector("input, select, button").focus();
}

const describeRule = rule => rule.callers ? `${rule.role} named ${rule.callers.join(" or ")}` : rule;

function showRoutes(rules) {
  const routes = Object.entries(rules).map(([pattern, rule]) => [rule, ...pattern.split(/ (.*)/)])
    .sort((a, b) => a[2].localeCompare(b[2], "en", { numeric: true }));
  show($("routes"), routes.map(([rule, method, path]) =>
    h("tr", {}, h("td", {}, badge("accent", method)), h("td", {}, h("code", {}, path)), h("td", {}, describeRule(rule)))));
}

// Fills some fields of the form at `hash`, which the operator is about to open from the workflow at `back`.
export function suggest(hash, fields, back) {
  suggestion = { hash, back, typed: Object.entries(fields) };
}

addEventListener("hashchange", () => suggestion?.hash === location.hash || (suggestion = null));

const stored = name => new Map(JSON.parse(sessionStorage.getItem(name)));

// Sets an entry of a stored map, or deletes it if `value` is undefined. The `max` newest entries stay.
function store(name, key, value, max = Infinity) {
  const map = stored(name);
  map.delete(key);
  if (value !== undefined) map.set(key, value);
  sessionStorage.setItem(name, JSON.stringify([...map].slice(-max)));
}

// Returns the id and the draft of the current entry of the history.
function currentDraft(path) {
  if (!history.state?.draft) history.replaceState(marked({ draft: newId() }), "");
  const id = history.state.draft, kept = stored(DRAFTS).get(id), suggested = suggestion;
  suggestion = null;
  return [id, kept?.path === path ? kept : suggested ?? {}];
}

function report(outcome, value) {
  const text = JSON.stringify(value, null, 2) ?? "";
  show($("outcome"), outcome);
  show($("result"), coloured(text.slice(0, SHOWN)), text.length > SHOWN && "\n… the rest is not shown");
}

const unknown = () => [badge("warn", "Unknown"), " The command may have been applied. ",
  "Running it again soon in this tab, with the same arguments, does not apply it twice."];

function fail(error) {
  report(error.isUnknown ? unknown() : badge("bad", error.status ? `Error ${error.status}` : "Error"), error.error);
  if (!error.error) show($("result"), error.message);
}

// Returns a sentence about `name` if its text is not JSON.
function complaint(name, text) {
  try { parse(text) } catch (error) { return `${name} is not valid JSON: ${error.message}` }
}

// The input has no `name`: an argument's name would hide the form's property of that name.
function field(name, { type, text, one_of, default: initial } = {}, required = false) {
  const choices = type === "boolean" ? [true, false] : one_of;
  const shown = initial === undefined ? "" : typeof initial === "string" ? initial : JSON.stringify(initial);
  const input = choices
    ? h("select", {}, h("option", { value: "" }, shown && `(${shown})`),
      choices.map(choice => String(choice) || EMPTY).map(value => h("option", { value }, value)))
    : h("input", { placeholder: shown, autocomplete: "off", autocapitalize: "off", spellcheck: "false" });
  const isAny = !type || type === "any", isText = type === "string" || type === "bytes";
  const isTable = ["record", "map", "list"].includes(type);
  const hint = [isAny ? "JSON or text" : choices ? type : text.replace(/^an? /, ""),
    isTable && "as JSON", required && "required"].filter(Boolean).join(", ");
  // JSON is sent as it was typed, because an escaped $ tells an ordinary key from a tag such as $bytes.
  // Text that begins like JSON is not sent as a string, which would hide a typing mistake.
  function json() {
    const { value } = input, isJson = isTable || !isText && (/^\s*["[{]/.test(value) || !complaint(name, value));
    return isJson || value === EMPTY ? value : JSON.stringify(value);
  }
  return { name, input, json, takesText: !choices && (isAny || isText),
    label: h("label", {}, h("span", {}, name, " ", h("small", {}, hint)), input) };
}

// The header that makes a call as a user. `text` is an id, a JSON object or empty. A header can only hold ASCII.
function userHeader(text) {
  const json = text.trimStart().startsWith("{") ? text : JSON.stringify({ id: text });
  const escaped = unit => `\\u${unit.charCodeAt(0).toString(16).padStart(4, "0")}`;
  return text ? { "Moonclave-User": json.replace(/[\x7f-\uffff]/g, escaped) } : {};
}

function form(app, kind, name, signal) {
  const path = `/v1/${kind}/${encodeURIComponent(name)}`;
  const rule = app.access[kind === "query" ? "queries" : "commands"][name];
  const rejection = lacks(rule === "user" && kind === "command" ? "write" : rule?.role ?? rule);
  const user = field("Call as user", { type: "string", text: "id, or a JSON object with an id" });
  const offersUser = (rule === "user" || rule === "public") && !lacks("admin");
  const declared = Object.hasOwn(app.declare, name) ? app.declare[name] : {};
  const types = new Map(Object.entries(declared.arguments ?? {}));
  const isRequired = type => !!type && !declared.patch && !type.optional && type.default === undefined;
  const fields = app.arguments[kind][name].map(argument =>
    field(argument, types.get(argument), isRequired(types.get(argument))));
  const raw = h("textarea", { rows: 3, "aria-label": "Arguments as JSON" }, "{}"), curl = h("pre.soft");
  const run = h("button.primary", { disabled: !!rejection }, "Run"), watch = h("button", {}, "Watch");
  const [draftId, { typed, text, back }] = currentDraft(path), inputs = offersUser ? [...fields, user] : fields;
  const identity = () => JSON.stringify([path, raw.value, userHeader(user.input.value)]);
  const broken = h("p.bad", { id: "broken", role: "status" });
  let stream, argumentsProblem, isEditedAsText;

  function stop() {
    if (stream) show($("outcome"), "Stopped");
    stream?.abort();
    stream = showWatched = null;
    show(watch, "Watch");
  }

  function begin(body) {
    stream = new AbortController();
    show(watch, "Stop");
    report("Connecting…");
    follow(`${path}?live`, body, stream.signal, {
      headers: userHeader(user.input.value),
      heard(type, value) {
        const time = clock(Date.now());
        const outcome = () => [`${time} `, outage ? badge("warn", `${outage}: the result may be outdated`)
          : type === "failed" ? badge("bad", "Live: error") : badge("good", "Live")];
        showWatched = () => show($("outcome"), outcome());
        report(outcome(), value);
      },
      broken(error, final) {
        showWatched = null;
        this.id = null; // so the next stream begins with a result, even an equal one
        if (!final) return show($("outcome"), badge("warn", "Reconnecting…"));
        stop();
        fail(error);
      },
    });
  }

  // With a key, a command is applied once even if the leader changes meanwhile. While its outcome is unknown, running
  // the same command again is a retry with the same key.
  async function once(body) {
    const headers = userHeader(user.input.value), call = identity(), earlier = stored(UNSETTLED).get(call);
    if (kind === "command") store(UNSETTLED, call, headers["idempotency-key"] = earlier ?? newId());
    const began = performance.now();
    report("Running…");
    const result = await ask(path, body, { headers }).catch(error => {
      error.isUnknown = kind === "command" && (earlier ? !settles(error) : mayBeApplied(error));
      if (!error.isUnknown && !signal.aborted) store(UNSETTLED, call);
      throw error;
    });
    if (signal.aborted) return; // the operator has not seen the outcome
    store(UNSETTLED, call);
    report([`${millis(performance.now() - began)} `, badge("good", "Done"),
      earlier && " This run and the one with an unknown outcome count as one."], result);
  }

  $("call").onsubmit = async event => {
    event.preventDefault();
    const stops = stream && event.submitter === watch;
    stop();
    if (stops || run.ariaDisabled) return;
    if (broken.textContent) return report([badge("bad", "Not sent"), " The JSON is broken."]);
    run.ariaDisabled = true;
    try {
      await (event.submitter === watch ? begin : once)(raw.value);
    } catch (error) {
      if (!signal.aborted) fail(error);
    }
    run.ariaDisabled = null;
    if (!signal.aborted) $("result").parentElement.scrollIntoView({ block: "nearest" });
  };
  $("call").oninput = event => {
    const filled = fields.filter(one => one.input.value !== "");
    const quoted = text => `'${text.replaceAll("'", "'\\''")}'`;
    if (stream) { // The result is that of other arguments, or of another user.
      stop();
      report("Stopped, because the form has changed");
    }
    if (event?.target !== user.input) isEditedAsText = event?.target === raw;
    if (isEditedAsText) {
      argumentsProblem = complaint("The text of the arguments", raw.value);
    } else {
      raw.value = `{${filled.map(one => `${JSON.stringify(one.name)}:${one.json()}`).join(",")}}`;
      argumentsProblem = filled.map(one => complaint(one.name, one.json())).find(Boolean);
    }
    show(broken, argumentsProblem ?? complaint(user.name, userHeader(user.input.value)["Moonclave-User"] ?? "{}"));
    show(curl, `curl -d ${quoted(raw.value)} \\\n`, token && '  -H "Authorization: Bearer $TOKEN" \\\n',
      Object.entries(userHeader(user.input.value)).map(header => `  -H ${quoted(header.join(": "))} \\\n`),
      `  ${quoted(root + path)}`);
    if (!run.ariaDisabled && stored(UNSETTLED).has(identity())) report(unknown());
    store(DRAFTS, draftId, { path, back, typed: inputs.map(one => [one.name, one.input.value]),
      text: isEditedAsText ? raw.value : undefined }, DRAFTS_MAX);
  };
  signal.onabort = stop;
  for (const one of inputs) one.input.value = new Map(typed).get(one.name) ?? "";
  raw.value = text ?? "";
  $("call").oninput(text === undefined ? undefined : { target: raw });
  show($("call"), h("div.row", {}, h("h2", {}, name), badge(kind === "query" ? "accent" : "warn", kind),
    rule && h("small", {}, `access: ${describeRule(rule)}`)),
    h("p.soft", {}, app.about[kind][name].split("`").map((part, i) => i % 2 ? h("code", {}, part) : part || null)),
    fields.map(one => one.label), offersUser && user.label, broken,
    h("div.row", {}, run, kind === "query" && watch, h("small", {}, rejection),
      back && h("a", { href: back }, "Back to the workflow")),
    fields.some(one => one.takesText) &&
      h("small", {}, `An empty field is left out. Type ${EMPTY} for the empty string.`),
    h("details", { open: isEditedAsText }, h("summary.soft", {}, "Arguments as JSON"), raw), curl);
}
