// A form for each query and command, made from GET /v1/app. The parts of the address are the kind and the name.
import { $, badge, clock, coloured, h, link, millis, show } from "./dom.js";
import { ask, follow, lacks, mayBeApplied, parse, settles, sleep } from "./http.js";
import { root, token } from "./session.js";

const SHOWN = 200000; // characters of a result
const EMPTY = '""'; // what to type for the empty string, since an empty field leaves its argument out
// The text of the fields, and the key of each command whose outcome is unknown. These outlast a deploy, which draws the
// form again, but every visit begins with a fresh form: an option such as `force` was meant for the previous workflow.
let draft = {};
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
  if (!calls.some(isCurrent)) [kind, name] = callsOf()[0] ?? calls[0] ?? [];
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
  draft = { hash, back, typed: new Map(Object.entries(fields)), unsettled: new Map() };
}

addEventListener("hashchange", () => draft.hash === location.hash || (draft = {}));

function report(outcome, value) {
  const text = JSON.stringify(value, null, 2) ?? "";
  show($("outcome"), outcome);
  show($("result"), coloured(text.slice(0, SHOWN)), text.length > SHOWN && "\n… the rest is not shown");
}

function fail(error) {
  const unknown = [badge("warn", "Unknown"), " The command may have been applied. ",
    "Running it again from this form, with the same arguments, does not apply it twice."];
  report(error.isUnknown ? unknown : badge("bad", error.status ? `Error ${error.status}` : "Error"), error.error);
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
  if (draft.hash !== location.hash || draft.path && draft.path !== path) suggest(location.hash, {});
  const { typed, unsettled, back } = Object.assign(draft, { path });
  const broken = h("p.bad", { id: "broken", role: "status" });
  let stream, argumentsProblem;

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
    const headers = userHeader(user.input.value), call = JSON.stringify([body, headers]), earlier = unsettled.get(call);
    if (kind === "command") {
      headers["idempotency-key"] = earlier ?? crypto.getRandomValues(new Uint32Array(4)).join("-");
      unsettled.set(call, headers["idempotency-key"]);
    }
    const began = performance.now();
    report("Running…");
    const result = await ask(path, body, { headers }).catch(error => {
      error.isUnknown = kind === "command" && (earlier ? !settles(error) : mayBeApplied(error));
      if (!error.isUnknown && !signal.aborted) unsettled.delete(call);
      throw error;
    });
    if (signal.aborted) return; // the operator has not seen the outcome
    unsettled.delete(call);
    report([`${millis(performance.now() - began)} `, badge("good", "Done")], result);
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
  };
  $("call").oninput = event => {
    const filled = fields.filter(one => one.input.value !== "");
    const quoted = text => `'${text.replaceAll("'", "'\\''")}'`;
    for (const one of [...fields, user]) typed.set(one.name, one.input.value);
    if (event?.target === raw) {
      argumentsProblem = complaint("The text of the arguments", raw.value);
    } else if (event?.target !== user.input) {
      raw.value = `{${filled.map(one => `${JSON.stringify(one.name)}:${one.json()}`).join(",")}}`;
      argumentsProblem = filled.map(one => complaint(one.name, one.json())).find(Boolean);
    }
    show(broken, argumentsProblem ?? complaint(user.name, userHeader(user.input.value)["Moonclave-User"] ?? "{}"));
    show(curl, `curl -d ${quoted(raw.value)} \\\n`, token && '  -H "Authorization: Bearer $TOKEN" \\\n',
      Object.entries(userHeader(user.input.value)).map(header => `  -H ${quoted(header.join(": "))} \\\n`),
      `  ${quoted(root + path)}`);
  };
  signal.onabort = stop;
  for (const one of offersUser ? [...fields, user] : fields) one.input.value = typed.get(one.name) ?? "";
  $("call").oninput();
  show($("call"), h("div.row", {}, h("h2", {}, name), badge(kind === "query" ? "accent" : "warn", kind),
    rule && h("small", {}, `access: ${describeRule(rule)}`)),
    h("p.soft", {}, app.about[kind][name].split("`").map((part, i) => i % 2 ? h("code", {}, part) : part || null)),
    fields.map(one => one.label), offersUser && user.label, broken,
    h("div.row", {}, run, kind === "query" && watch, h("small", {}, rejection),
      back && h("a", { href: back }, "Back to the workflow")),
    fields.some(one => one.takesText) &&
      h("small", {}, `An empty field is left out. Type ${EMPTY} for the empty string.`),
    h("details", {}, h("summary.soft", {}, "Arguments as JSON"), raw), curl);
}
