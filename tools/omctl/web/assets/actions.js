// SPDX-License-Identifier: Apache-2.0
// What the user can do to processes and nodes, with the dialogs that ask first.
import { h } from "./dom.js";
import { bytes, clip, decimal, duration, plural, sentence, shortCommand, whole } from "./format.js";
import { byRoom, canMoveTo } from "./model.js";
import { call, changed, refresh, store, toast } from "./store.js";
import { matches, meter, nodeName, search } from "./widgets.js";

const MOST_CHOICES = 8;

/** @param {Task} task @returns {string} */
function nameOf(task) {
  return `${clip(shortCommand(task.entry.command).split(" ")[0], 24)} (${task.pid})`;
}

/** @param {Answer} answer @param {string} done @param {string} failed */
function report(answer, done, failed) {
  if (answer.ok) toast("done", done);
  else toast("error", `${failed}: ${sentence(answer.reason || "no reason was given")}`);
}

/** @param {Task} task @param {string} node @returns {Promise<Answer & {freeze_ms?: number}>} */
async function orderMove(task, node) {
  store.ordered.set(task.key, node);
  changed();
  const answer = await call("move", { pid: task.pid, home: task.home, to: node === task.home ? "home" : node }, 0);
  await refresh();
  store.ordered.delete(task.key);
  return answer;
}

/** @param {Task} task @param {string} node */
export async function move(task, node) {
  if (store.ordered.has(task.key) || node === task.node) return;
  const answer = await orderMove(task, node);
  const pause = answer.freeze_ms === undefined ? "" : ` It was paused for ${duration(answer.freeze_ms)}.`;
  report(answer, `${nameOf(task)} now runs on ${node}.${pause}`, `${nameOf(task)} was not moved`);
}

/** @param {Task[]} tasks */
export async function bringAllHome(tasks) {
  const failures = [];
  for (const task of tasks) {
    const answer = await orderMove(task, task.home);
    if (!answer.ok && answer.code !== "no process") failures.push(answer);
  }
  const count = plural(tasks.length, "process", "processes");
  report(failures[0] || { ok: true }, `Brought ${count} home.`, `${failures.length} of ${count} did not come home`);
}

/** @param {Task} task */
export async function toggleLock(task) {
  const lock = !task.entry.locked;
  const answer = await call("lock", { pid: task.pid, home: task.home, lock });
  await refresh();
  const done = lock ? "is locked. It moves only when you move it." : "is unlocked. The scheduler may move it.";
  report(answer, `${nameOf(task)} ${done}`, `${nameOf(task)} was not ${lock ? "locked" : "unlocked"}`);
}

/** @param {ClusterNode} node @param {"block" | "unblock" | "drain" | "forget"} action */
export async function orderNode(node, action) {
  const done = {
    block: "takes no new guests.",
    unblock: "takes guests again.",
    drain: node.self ? "has no guests, and takes none until you unblock it." : "is sending its guests home.",
    forget: "is no longer expected.",
  };
  const answer = await call("node", { node: node.name, action }, 0);
  await refresh();
  const verb = action === "drain" ? "expel the guests of" : action;
  report(answer, `${node.name} ${done[action]}`, `Could not ${verb} ${node.name}`);
}

/** @param {(() => Child) | undefined} view */
export function showDialog(view) {
  store.dialog = view;
  changed();
}

/** @param {() => unknown} action @returns {() => void} */
function closeAnd(action) {
  return () => {
    showDialog(undefined);
    action();
  };
}

/** @returns {VNode} */
function cancelButton() {
  return h("button.button", { onclick: () => showDialog(undefined) }, "Cancel");
}

/** @param {ClusterNode} node */
export function askToExpel(node) {
  showDialog(() => [
    h("h2", { id: "dialog-title" }, `Expel the guests of ${node.name}?`),
    h(
      "p",
      {},
      `Its ${plural(node.guests, "guest")} will be sent home, and it will take no new ones until you unblock it.`,
    ),
    h(
      "footer",
      {},
      cancelButton(),
      h("button.button.primary", { onclick: closeAnd(() => orderNode(node, "drain")) }, "Expel"),
    ),
  ]);
}

/** @param {Cluster} cluster @param {Task} task @param {string} filter @returns {ClusterNode[]} */
function destinations(cluster, task, filter) {
  /** @param {ClusterNode} node */
  const rank = (node) => (node.name === filter.trim() ? 0 : node.name === task.home ? 1 : 2);
  return cluster.nodes
    .filter((node) => canMoveTo(task, node) && matches(filter, node.name, node.name === task.home ? "home" : ""))
    .sort((a, b) => rank(a) - rank(b) || byRoom(a, b));
}

/**
 * Lets the user choose a node by keyboard. The list stands still meanwhile.
 * @param {Cluster} cluster
 * @param {Task} task
 */
export function askWhereTo(cluster, task) {
  let filter = "";
  let index = 0;
  showDialog(() => {
    const all = destinations(cluster, task, filter);
    const shown = all.slice(0, MOST_CHOICES);
    /** @param {KeyboardEvent} event */
    const onkeydown = (event) => {
      const step = Number(event.key === "ArrowDown") - Number(event.key === "ArrowUp");
      if (shown.length === 0 || (step === 0 && event.key !== "Enter")) return;
      event.preventDefault();
      index = (index + step + shown.length) % shown.length;
      if (step === 0) closeAnd(() => move(task, shown[index].name))();
      changed();
    };
    /** @param {ClusterNode} node @param {number} at */
    const option = (node, at) =>
      h(
        "li",
        {
          id: `choice-${at}`,
          role: "option",
          "aria-selected": String(at === index),
          onclick: closeAnd(() => move(task, node.name)),
        },
        nodeName(cluster, node.name),
        node.name === task.home && h("span.tag", {}, "home"),
        h("span.muted", {}, `${bytes(node.free_bytes)} free`),
        meter(node.loadPerCpu, `${decimal(node.runnable)} / ${decimal(node.cpus)}`, 1.05),
      );
    const combobox = { role: "combobox", "aria-expanded": "true", "aria-controls": "choices" };
    /** @param {string} text */
    const type = (text) => {
      filter = text;
      index = 0;
    };
    return [
      h("h2", { id: "dialog-title" }, `Move ${nameOf(task)}`),
      search("Find a node", filter, type, { ...combobox, "aria-activedescendant": `choice-${index}`, onkeydown }),
      h("ul.choices", { id: "choices", role: "listbox" }, shown.map(option)),
      all.length === 0 && h("p.muted", {}, filter ? "No such node takes guests." : "No other node takes guests."),
      h(
        "footer",
        {},
        all.length > shown.length && h("span.muted", {}, `${whole(all.length - shown.length)} more`),
        cancelButton(),
      ),
    ];
  });
}
