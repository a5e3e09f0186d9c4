// The time from a sign-in to its end, and everything that the tab keeps for it. Whoever signs in next must find nothing
// of the previous operator. A page cannot delete the entries of the tab's history, which have keys and ids in their
// addresses. So each entry is marked with its session, and is emptied when another session reaches it.

// The page is always at ui/ below the node's root, which a proxy may put under any path.
export const root = new URL("..", location.href).href.slice(0, -1);

/**
 * Other clusters behind that proxy, and the app's own pages, share the tab's storage.
 * @param {string} name
 */
export const storageKey = name => `${root} ${name}`;

const SESSION = storageKey("session"), REJECTION = storageKey("rejection");
// This value changes with each sign-out in any tab. It also reaches a tab that is closed now, and is reopened later.
const SIGN_OUT = storageKey("sign-out");

const stored = sessionStorage.getItem(SESSION);
/** @type {{ id: string, token: string, lastSignOut: string | null } | null} */
const session = JSON.parse(stored ?? "null");
const requests = new AbortController();

export const token = session?.token;
/** Is aborted when the session ends, after which this page sends no request. */
export const ending = requests.signal;
/** Why the node has rejected the token of the previous session, or null. */
export const rejection = sessionStorage.getItem(REJECTION);

/** Returns a random text, for an id or an idempotency key. */
export const newId = () => crypto.getRandomValues(new Uint32Array(4)).join("-");

/** Deletes all that this dashboard keeps in the tab's storage. */
export function forget() {
  for (const key of Object.keys(sessionStorage)) {
    if (key.startsWith(storageKey(""))) sessionStorage.removeItem(key);
  }
}

// Keeps only the section of the history's current entry.
function emptyEntry() {
  history.replaceState(null, "", location.hash.match(/^#\/[a-z]+/)?.[0] ?? "#/");
}

// Empties the current entry of the history if it belongs to another session.
function checkEntry() {
  if (history.state && history.state.session !== (session?.id ?? "")) emptyEntry();
}

/**
 * Returns a state for an entry of the history that belongs to this session.
 * @param {object} [fields]
 */
export const marked = fields => ({ ...fields, session: session?.id ?? "" });

// A new page has no results, drafts or streams. The old one is blanked first, because the node may be slow to answer.
function restart() {
  requests.abort();
  document.body = document.createElement("body");
  location.reload();
}

/** @param {string} text  the token */
export function signIn(text) {
  forget();
  const lastSignOut = localStorage.getItem(SIGN_OUT);
  sessionStorage.setItem(SESSION, JSON.stringify({ id: newId(), token: text, lastSignOut }));
  restart();
}

/**
 * Ends the session of this tab.
 * @param {string} [why]  the node's reason for rejecting the token
 */
export function end(why) {
  forget();
  if (why) sessionStorage.setItem(REJECTION, why);
  if (history.state) emptyEntry();
  restart();
}

/** Ends the sessions of all tabs with this dashboard. */
export function signOut() {
  localStorage.setItem(SIGN_OUT, newId());
  end();
}

// The session may have ended in another tab, or in this one while the page was in the back/forward cache.
function check() {
  if (sessionStorage.getItem(SESSION) !== stored) restart();
  else if (session && session.lastSignOut !== localStorage.getItem(SIGN_OUT)) end();
}

addEventListener("pageshow", check);
addEventListener("storage", check);
addEventListener("popstate", checkEntry);
checkEntry();
check();
