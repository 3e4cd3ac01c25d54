// SPDX-License-Identifier: Apache-2.0
// The panel of one process: why it is where it is, where it has been, and what can be done with it.
import { askWhereTo, move, toggleLock } from "./actions.js";
import { h } from "./dom.js";
import { causeOf, whyItIsThere } from "./explain.js";
import { bytes, clock, duration, percent, sentence, shortCommand, whole } from "./format.js";
import { linkTo, query } from "./store.js";
import { colourOf, facts, icon, meter, nodeName } from "./widgets.js";

// To tell whether a process can move, homed reads all its mappings. So this is asked seldom, and when it has moved.
const details = query("process", 10000);

/** @param {Transfer} transfer @returns {Child} */
export function progressOf(transfer) {
  const { done_bytes: done, total_bytes: total } = transfer;
  if (done === undefined || total === undefined) return `moving for ${duration(transfer.elapsed_ms)}`;
  const share = Math.min(done / total, 0.99);
  return meter(share, `about ${percent(share)}`);
}

/**
 * An earlier process may have had the same pid.
 * @param {Stay[]} stays
 * @param {boolean} runs
 * @returns {Stay[]}
 */
function staysOfLatest(stays, runs) {
  const last = stays[stays.length - 1];
  return !last || (runs && last.ended_ms && last.start_ticks)
    ? []
    : stays.filter((stay) => stay.start_ticks === last.start_ticks);
}

/** @param {Cluster} cluster @param {Stay[]} stays @returns {Child} */
function itinerary(cluster, stays) {
  /** @param {Stay} stay */
  const length = (stay) => Math.max(1, (stay.ended_ms || cluster.state.now_ms) - stay.began_ms);
  /** @param {Stay} stay */
  const item = (stay) =>
    h(
      "li",
      { key: stay.id, title: stay.reason },
      nodeName(cluster, stay.node),
      h("span.time", {}, duration(length(stay))),
      h(
        "span.muted",
        {},
        causeOf(stay),
        stay.freeze_ms !== undefined && `, paused for ${duration(stay.freeze_ms)}`,
        stay.lost && h("span.bad", {}, ", then lost"),
      ),
      h("span.muted.time", {}, clock(stay.began_ms)),
    );
  /** @param {Stay} stay */
  const part = (stay) =>
    h("i", { style: { "flex-grow": String(length(stay)), background: colourOf(cluster.byName.get(stay.node)) } });
  return h(
    "div.body",
    {},
    h("h3", {}, "Where it has been"),
    stays.length === 0
      ? h("p.muted", {}, "No move of it is on record.")
      : [h("div.strip", {}, stays.map(part)), h("ol.stays", {}, [...stays].reverse().map(item))],
  );
}

/** @param {Task} task @returns {Child} */
function figures(task) {
  const { home_wait_ms: waited, since_ms: since, calls, calls_local: local } = task.entry;
  const share = waited !== undefined && since ? ` (${percent(waited / since)} of this stay)` : "";
  return facts([
    ["Process", [task.pid, task.user && ` of ${task.user}`, ", started on ", h("bdi", {}, task.home)]],
    ["CPU", `${percent(task.cpu)}, ${duration(task.entry.cpu_ms)} in all`],
    ["Memory", bytes(task.memory)],
    ["In calls at home", task.node === task.home ? "none while it is at home" : `${duration(waited)}${share}`],
    [
      "System calls",
      calls !== undefined &&
        `${whole(calls)} sent home${local === undefined ? "" : `, ${whole(local)} answered there`}`,
    ],
  ]);
}

/** @param {Cluster} cluster @param {Task} task @returns {Child} */
function buttons(cluster, task) {
  const moving = task.transfer !== undefined;
  return h(
    "div.actions",
    {},
    h(
      "button.button.primary",
      { disabled: moving, onclick: () => askWhereTo(cluster, task) },
      icon("arrow"),
      "Move to\u2026",
    ),
    h(
      "button.button",
      { disabled: moving || task.node === task.home, onclick: () => move(task, task.home) },
      icon("home"),
      task.own ? "Bring home" : "Send home",
    ),
    task.own &&
      h("button.button", { onclick: () => toggleLock(task) }, icon("lock"), task.entry.locked ? "Unlock" : "Lock"),
  );
}

/** @param {Cluster} cluster @param {string} key @returns {VNode} */
export function processPanel(cluster, key) {
  const task = cluster.tasks.get(key);
  const at = key.indexOf("@");
  const [pid, home] = [Number(key.slice(0, at)), key.slice(at + 1)];
  // The server ignores `version`. It makes the query start anew when the process has changed.
  const version = task && [task.node, task.entry.moves, task.entry.locked, task.transfer !== undefined];
  const answer = /** @type {ProcessAnswer | undefined} */ (details({ pid, home, version }));
  const stays = staysOfLatest((answer && answer.stays) || [], task !== undefined);
  const why = (answer && answer.why) || {};
  const last = stays[stays.length - 1];
  const command = task ? task.entry.command : last ? last.command : `process ${pid}`;
  const gone = last && last.lost ? `It was lost on ${last.node}.` : "It has ended, or is no longer on this node.";
  return h(
    "section.card.process-panel",
    { "aria-label": "Selected process" },
    h(
      "header",
      {},
      h("h2", {}, h("code", {}, shortCommand(command).split(" ")[0])),
      h("a.icon-button", { href: linkTo("processes"), "aria-label": "Close" }, icon("close")),
    ),
    h(
      "div.body",
      {},
      command.includes(" ") && h("code.command-line", {}, command),
      h("p.why", {}, !answer ? "\u2026" : task ? whyItIsThere(task, cluster, stays, why) : gone),
      task && task.transfer && h("p", {}, progressOf(task.transfer)),
      why.last_refusal && h("p.hint", {}, sentence(`The last attempt to move it failed: ${why.last_refusal}`)),
      task && [figures(task), buttons(cluster, task)],
      why.decision && h("details", {}, h("summary", {}, "The scheduler's figures"), h("p.hint", {}, why.decision)),
    ),
    answer && itinerary(cluster, stays),
  );
}
