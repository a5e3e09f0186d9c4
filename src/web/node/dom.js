// Elements and words. Data reaches the document only as text nodes and attribute values: nothing parses HTML.
const { body } = document; // session.js takes it out of the document, while answers may still be on their way
export const $ = id => body.querySelector(`#${id}`);

const nodes = children => children.flat(Infinity).filter(child => child != null && child !== false)
  .map(child => child instanceof Node ? child : new Text(child));

// h("td.number", { title: "..." }, children...). Functions among the attributes are event handlers.
export function h(name, attributes, ...children) {
  const [tag, ...classes] = name.split(".");
  const element = ["svg", "path", "text"].includes(tag)
    ? document.createElementNS("http://www.w3.org/2000/svg", tag) : document.createElement(tag);
  element.classList.add(...classes);
  for (const [key, value] of Object.entries(attributes ?? {})) {
    if (typeof value === "function") element[key] = value;
    else if (value != null && value !== false) element.setAttribute(key, value);
  }
  element.append(...nodes(children));
  return element;
}

// Changes only what differs, so that focus and selected text survive a refresh.
export function show(parent, ...children) {
  const wanted = nodes(children), present = [...parent.childNodes];
  present.slice(wanted.length).forEach(node => node.remove());
  wanted.forEach((node, i) => {
    if (!present[i]) parent.append(node);
    else if (present[i].cloneNode().isEqualNode(node.cloneNode())) show(present[i], [...node.childNodes]);
    else present[i].replaceWith(node);
  });
}

export const badge = (tone, text) => h(`span.badge.${tone}`, {}, text);
export const facts = pairs => Object.entries(pairs)
  .map(([name, value]) => h("div", {}, h("dt", {}, name), h("dd", {}, value)));
export const link = (...parts) => "#/" + parts.map(encodeURIComponent).join("/");
// The end of an address, for a list of [name, value]. It leaves out the empty values.
export const suffix = pairs => `?${new URLSearchParams(pairs.filter(([, value]) => value))}`.replace(/\?$/, "");
// Goes to an address, or opens the current one again.
export const go = hash => hash === location.hash ? onhashchange() : location.hash = hash;

// Lets a button lead to an address, if there is one.
export function offer(button, hash) {
  button.ariaDisabled = !hash; // `disabled` would drop the keyboard's focus
  button.onclick = () => hash && go(hash);
}

// JSON text with its keys and strings in colour.
export const coloured = text => text.length > 20000 ? text : text.split(/("(?:[^"\\]|\\.)*":?)/)
  .map((part, i) => i % 2 ? h(part.endsWith(":") ? "span.soft" : "span.good", {}, part) : part);

export const number = value => value?.toLocaleString("en") ?? "–";
export const counted = (count, word) => `${number(count)} ${word}${count === 1 ? "" : "s"}`;
export const clock = ms => new Date(ms).toLocaleTimeString("en-GB");
// The time of day, after the date if that is more than 12 hours ago.
export const moment = ms => (Date.now() - ms > 432e5 ? new Date(ms).toLocaleDateString("sv") + " " : "") + clock(ms);

const scaled = units => value => {
  if (value == null) return "–";
  if (value > 0 && value < 1) return +value.toPrecision(2) + Object.keys(units)[0];
  const [unit, size] = Object.entries(units).findLast(([, size], i) => i === 0 || value >= size);
  return +(value / size).toFixed(value / size < 100 ? 1 : 0) + unit;
};
export const short = scaled({ "": 1, k: 1e3, M: 1e6 });
export const bytes = scaled({ " B": 1, " kB": 1e3, " MB": 1e6, " GB": 1e9 });
export const micros = scaled({ " µs": 1, " ms": 1e3, " s": 1e6 });
export const millis = scaled({ " ms": 1, " s": 1e3, " min": 6e4, " h": 36e5, " d": 864e5 });
