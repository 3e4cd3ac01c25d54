// SPDX-License-Identifier: Apache-2.0
// The state that all views share, and the connection to `omctl web` that keeps it fresh.
import { clusterOf, movesBetween } from "./model.js";

const POLL_MS = 1000;
const QUERY_TIMEOUT_MS = 15000;
const FLIGHT_MS = 1800;
const MOST_FLIGHTS = 40;

export const store = {
  /** @type {Cluster | undefined} The last snapshot. It stays while the connection is lost. */
  cluster: undefined,
  /** @type {Answer | undefined} Why the last poll has failed. */
  failure: undefined,
  updatedAt: 0,
  /** @type {(Edge & {id: number, at: number})[]} Moves that have just happened and are being animated. */
  flights: [],
  /** @type {Map<string, string>} The targets of the moves that this page has ordered, by process. */
  ordered: new Map(),
  /** @type {{task: Task, at: Point, over: string | undefined} | undefined} */
  drag: undefined,
  /** @type {(() => Child) | undefined} */
  dialog: undefined,
  /** @type {{id: number, kind: string, text: string}[]} */
  toasts: [],
};

let draw = () => {};
let drawPending = false;
let lastId = 0;

/** @param {() => void} callback */
export function onChange(callback) {
  draw = callback;
}

/** Has the page drawn again, once the present event is handled. */
export function changed() {
  if (drawPending) return;
  drawPending = true;
  queueMicrotask(() => {
    drawPending = false;
    draw();
  });
}

/**
 * Calls the server. Every failure is an answer with a reason.
 * @param {string} name
 * @param {object} body
 * @param {number} timeout In milliseconds; 0 is none.
 * @returns {Promise<Answer>}
 */
export async function call(name, body = {}, timeout = QUERY_TIMEOUT_MS) {
  const abort = new AbortController();
  const timer = timeout ? setTimeout(() => abort.abort(), timeout) : undefined;
  try {
    const response = await fetch(`api/${name}`, {
      method: "POST",
      headers: { "Content-Type": "application/json" },
      body: JSON.stringify(body),
      signal: abort.signal,
    });
    if (response.ok) return await response.json();
    return { ok: false, code: response.status === 403 ? "forbidden" : "http", reason: (await response.text()).trim() };
  } catch {
    return { ok: false, code: "offline", reason: "omctl web does not answer" };
  } finally {
    clearTimeout(timer);
  }
}

/** @param {Answer} answer */
function takeState(answer) {
  store.failure = answer.ok ? undefined : answer;
  if (!answer.ok) return;
  const state = /** @type {StateAnswer} */ (answer);
  const before = store.cluster;
  store.cluster = clusterOf(state, before);
  store.updatedAt = Date.now();
  const fresh = (before ? movesBetween(before, store.cluster) : [])
    .slice(0, MOST_FLIGHTS)
    .map((move) => ({ ...move, id: ++lastId, at: store.updatedAt }));
  store.flights = [...store.flights.filter((flight) => store.updatedAt - flight.at < FLIGHT_MS), ...fresh];
}

let latestPoll = Promise.resolve();

/**
 * Polls one after the other, so that an older snapshot never replaces a newer one.
 * @returns {Promise<void>}
 */
export function refresh() {
  latestPoll = latestPoll
    .then(() => call("state"))
    .then(takeState)
    .then(changed, changed);
  return latestPoll;
}

export async function pollForever() {
  for (;;) {
    if (!document.hidden || !store.cluster) await refresh();
    await new Promise((resolve) => setTimeout(resolve, POLL_MS));
  }
}

/**
 * Returns a function that gives the latest answer to a call, and repeats the call when that answer is too old.
 * @param {string} name
 * @param {number} maxAge In milliseconds.
 * @returns {(body: object) => Answer | undefined}
 */
export function query(name, maxAge) {
  /** @type {{key: string, askedAt: number, answer?: Answer}} */
  let latest = { key: "", askedAt: 0 };
  return (body) => {
    const key = JSON.stringify(body);
    if (key !== latest.key) latest = { key, askedAt: 0 };
    const entry = latest;
    if (Date.now() - entry.askedAt > (entry.answer && !entry.answer.ok ? 2 * POLL_MS : maxAge)) {
      entry.askedAt = Infinity;
      call(name, body).then((answer) => {
        if (answer.ok || !entry.answer || !entry.answer.ok) entry.answer = answer;
        entry.askedAt = Date.now();
        changed();
      });
    }
    return entry.answer;
  };
}

/** @param {number} id */
export function dismiss(id) {
  store.toasts = store.toasts.filter((each) => each.id !== id);
  changed();
}

/** @param {"done" | "error"} kind @param {string} text */
export function toast(kind, text) {
  const id = ++lastId;
  store.toasts = [...store.toasts.slice(-2), { id, kind, text }];
  setTimeout(() => dismiss(id), kind === "error" ? 15000 : 5000);
  changed();
}

/** Returns the view and its selection, which live in the URL's fragment. */
export function route() {
  const [view, selection = ""] = location.hash.slice(1).split("?");
  return { view: view || "cluster", selected: new URLSearchParams(selection).get("id") || undefined };
}

/** @param {string} view @param {string} [selected] @returns {string} */
export function linkTo(view, selected) {
  return `#${view}${selected === undefined ? "" : `?${new URLSearchParams({ id: selected })}`}`;
}

/** @param {string} view @param {string} [selected] */
export function go(view, selected) {
  location.hash = linkTo(view, selected);
}
