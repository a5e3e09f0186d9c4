// The guide in a browser: its search, and the place of the current page in the menu. This is a classic script, because
// a page that is opened from a disk cannot load a module.
"use strict";

/**
 * What lua/moonclave/cli/docs/search.lua has computed.
 * @typedef {object} Index
 * @property {string[]} fillers the words to ignore
 * @property {[pattern: string, ending: string][]} stemRules
 * @property {number} pairFactor
 * @property {string[]} words the most frequent first
 * @property {[topic: string, anchor: string, heading: string, page: string, excerpt: string][]} sections
 * @property {[term: string, numbers: number[]][]} weights for each section, its distance from the last, and its weight
 */

const FOUND_MAX = 30;
const ROOT = new URL(".", /** @type {HTMLScriptElement} */ (document.currentScript).src);
const field = /** @type {HTMLInputElement} */ (document.querySelector("search input"));
const [results, summary, list] = ["#_results", "#_results p", "#_results ol"]
  .map(selector => /** @type {HTMLElement} */ (document.querySelector(selector)));

/**
 * Returns the search. Its steps are those of `words_of`, `complete` and `rank` in search.lua.
 * @param {Index} index
 * @returns {(query: string) => Index["sections"]}
 */
function searchIn({ fillers, stemRules, pairFactor, words, sections, ...index }) {
  const weights = new Map(index.weights);
  /** @param {string} word */
  const stem = word => stemRules.reduce((text, [pattern, ending]) => text.replace(RegExp(pattern), "$1" + ending), word);
  /** @param {string} word */
  const complete = word => stem(weights.has(stem(word)) ? word : words.find(known => known.startsWith(word)) ?? word);

  return query => {
    const terms = (query.match(/\w+/g) ?? []).map(word => word.toLowerCase())
      .filter(word => !fillers.includes(word)).map(complete);
    const found = sections.map(section => ({ section, score: 0, matched: 0 }));
    /** @type {(term: string, factor: number) => void} */
    const score = (term, factor) => {
      const numbers = weights.get(term) ?? [];
      for (let i = 0, id = 0; i < numbers.length; i += 2) {
        id += numbers[i];
        found[id].score += numbers[i + 1] * factor;
        found[id].matched++;
      }
    };
    for (const [i, term] of terms.entries()) {
      score(term, 1);
      if (i > 0) score(terms[i - 1] + term, pairFactor);
    }
    score("=" + terms.join(" "), 1);

    for (const one of found) one.score *= 2 * one.matched >= terms.length ? Math.min(one.matched, terms.length) : 0;
    return found.filter(one => one.score > 0).sort((a, b) => b.score - a.score).map(one => one.section);
  };
}

/**
 * @param {string} tag
 * @param {object} properties
 * @param {...(Node | string)} children
 */
function element(tag, properties, ...children) {
  const made = Object.assign(document.createElement(tag), properties);
  made.append(...children);
  return made;
}

/** @param {Index["sections"][0]} section */
function resultItem([topic, anchor, heading, page, excerpt]) {
  const href = new URL(topic + field.dataset.ending + (anchor && "#" + anchor), ROOT);
  return element("li", {}, element("a", { href }, heading), " ", element("small", {}, page), element("p", {}, excerpt));
}

/** @type {Promise<ReturnType<typeof searchIn> | void> | undefined} */
let loading;

// The index is large, so only a reader who searches gets it. After a failure, the next key tries again.
const loadSearch = () => loading ??= new Promise((onload, onerror) => {
  document.head.append(element("script", { src: new URL("search-index.js", ROOT), onload, onerror }));
}).then(() => searchIn(Reflect.get(globalThis, "searchIndex"))).catch(() => { loading = undefined; });

// Shows the results for the field's text in place of the page.
async function showResults() {
  const query = field.value.trim();
  results.hidden = !query;
  if (!query) return;
  summary.textContent = "Searching…";
  const search = await loadSearch();
  if (query !== field.value.trim()) return;

  const found = search ? search(query).slice(0, FOUND_MAX) : [];
  list.replaceChildren(...found.map(resultItem));
  summary.textContent = !search ? "The search could not be loaded. Check your connection, and press Enter."
    : found.length > 0 ? `The best sections for “${query}”:` : `Nothing was found for “${query}”. Try other words.`;
}

// The address keeps the query, for Back and reload.
function changeQuery() {
  const url = new URL(location.href);
  url.search = field.value && String(new URLSearchParams({ q: field.value }));
  history.replaceState(null, "", url);
  return showResults();
}

function readQuery() {
  field.value = new URLSearchParams(location.search).get("q") ?? "";
  showResults();
}

// Scrolls only the menus, whereas scrollIntoView would also move the text.
function revealCurrentPage() {
  for (const menu of document.querySelectorAll("nav")) {
    const link = menu.querySelector("[aria-current]");
    if (link instanceof HTMLElement) menu.scrollTop = link.offsetTop - menu.clientHeight / 4;
  }
}

field.onfocus = loadSearch;
field.oninput = changeQuery;
field.onkeydown = event => {
  if (event.key === "Enter") showResults().then(() => list.querySelector("a")?.focus());
};
onkeydown = event => {
  if (event.key !== "/" || event.target === field || event.ctrlKey || event.metaKey) return;
  event.preventDefault();
  field.select();
};
// A link to a section of this page needs the text that the results hide.
onclick = ({ target }) => {
  if (!field.value || !(target instanceof Element && target.closest("a[href^='#']"))) return;
  history.pushState(null, "", location.pathname);
  readQuery();
};
onpopstate = readQuery;
document.querySelector("details")?.addEventListener("toggle", revealCurrentPage);

// A node serves the same pages at /docs/ and at /ui/docs/.
if (ROOT.pathname.endsWith("/ui/docs/")) document.querySelector("#_dashboard")?.setAttribute("href", ROOT + "..");
field.hidden = false;
readQuery();
revealCurrentPage();
