// SPDX-License-Identifier: Apache-2.0
// The view of this node's processes and guests, with the nodes to which they can be dragged.
import { askWhereTo, move, toggleLock } from "./actions.js";
import { h } from "./dom.js";
import { draggable, dropTarget } from "./drag.js";
import { NONE, bytes, decimal, duration, percent, shortCommand, whole } from "./format.js";
import { byRoom } from "./model.js";
import { processPanel } from "./process.js";
import { go, store } from "./store.js";
import { Table, card, empty, icon, matches, meter, nodeName, search, segmented } from "./widgets.js";

const MOST_TARGETS = 12;

/** @type {Record<string, (task: Task) => boolean>} */
const KINDS = {
  All: () => true,
  Home: (task) => task.own && task.node === task.home,
  Away: (task) => task.own && task.node !== task.home,
  Guests: (task) => !task.own,
};

/** @type {Table<Task>} */
const table = new Table("PID", 50);
let kind = "All";
let filter = "";
let targetFilter = "";
/** @type {ClusterNode[]} The drop targets stand still during a drag. */
let targets = [];

/** @param {Cluster} cluster @param {Task} task @returns {Child} */
function place(cluster, task) {
  const target = task.transfer ? task.transfer.to : store.ordered.get(task.key);
  if (target !== undefined && target !== task.node) return h("span.moving", {}, icon("arrow"), h("bdi", {}, target));
  return [
    nodeName(cluster, task.node),
    task.node === task.home && h("span.tag.medium", {}, "home"),
    !task.own && h("span.tag.medium", {}, "guest of ", h("bdi", {}, task.home)),
  ];
}

/** @param {Cluster} cluster @returns {Column<Task>[]} */
function columns(cluster) {
  /** @param {Task} task */
  const memory = (task) => task.memory;
  /** @param {Task} task */
  const waited = (task) => task.entry.home_wait_ms;
  /** @param {Task} task */
  const command = (task) =>
    h(
      "span.command",
      { title: task.entry.command },
      task.entry.locked && h("span.locked", { title: "Locked", role: "img", "aria-label": "Locked" }, icon("lock")),
      h("code", {}, shortCommand(task.entry.command)),
    );
  return [
    { title: "PID", style: "pid", value: (task) => task.pid, cell: (task) => [icon("grip"), task.pid] },
    { title: "Command", style: "fill", value: (task) => shortCommand(task.entry.command), cell: command },
    { title: "User", style: "wide", value: (task) => task.user, cell: (task) => task.user || NONE },
    { title: "Runs on", style: "name", value: (task) => task.node, cell: (task) => place(cluster, task) },
    { title: "CPU", style: "number medium", value: (task) => task.cpu, cell: (task) => percent(task.cpu) },
    {
      title: "CPU time",
      style: "number wide",
      value: (task) => task.entry.cpu_ms,
      cell: (task) => duration(task.entry.cpu_ms),
    },
    { title: "Memory", style: "number medium", value: memory, cell: (task) => bytes(memory(task)) },
    { title: "In calls at home", style: "number wide", value: waited, cell: (task) => duration(waited(task)) },
  ];
}

/** @param {Cluster} cluster @param {Task} task @param {KeyboardEvent} event */
function shortcut(cluster, task, event) {
  if (event.ctrlKey || event.metaKey || event.altKey || event.repeat || !["m", "h", "l"].includes(event.key)) return;
  event.preventDefault();
  if (event.key === "m") askWhereTo(cluster, task);
  if (event.key === "h") move(task, task.home);
  if (event.key === "l" && task.own) toggleLock(task);
}

/**
 * In a large cluster these are this node and those with the most room, unless the user looks for others.
 * @param {Cluster} cluster
 * @returns {Child}
 */
function dropTargets(cluster) {
  const many = cluster.nodes.length > MOST_TARGETS;
  if (!store.drag) {
    const found = cluster.nodes.filter((node) => !many || matches(targetFilter, node.name));
    targets = many
      ? found.sort((a, b) => Number(b.self) - Number(a.self) || byRoom(a, b)).slice(0, MOST_TARGETS)
      : found;
  }
  /** @param {ClusterNode} node */
  const target = (node) =>
    h(
      "li.target",
      { key: node.name, class: node.status, ...dropTarget(node) },
      h("span", {}, nodeName(cluster, node.name), node.self && h("span.tag", {}, "home")),
      node.status === "up"
        ? meter(node.loadPerCpu, `load ${decimal(node.runnable)} / ${decimal(node.cpus)}`, 1.05)
        : h("span.muted", {}, node.status),
    );
  return (
    cluster.nodes.length > 1 &&
    h(
      "section.card.targets",
      {},
      h(
        "header",
        {},
        h("h2", {}, "Drag a process to a node"),
        many &&
          search(`Find one of ${whole(cluster.nodes.length)} nodes`, targetFilter, (text) => (targetFilter = text)),
      ),
      h("ul", {}, targets.map(target), targets.length === 0 && h("li.muted", {}, "No node has such a name.")),
    )
  );
}

/** @param {Cluster} cluster @param {string | undefined} selected @returns {Child} */
function processTable(cluster, selected) {
  if (cluster.tasks.size === 0) {
    return empty("No program runs under omig here", "Start one with ", h("code", {}, "omctl run -- COMMAND"), ".");
  }
  const tasks = [...cluster.tasks.values()].filter(
    (task) => KINDS[kind](task) && matches(filter, task.entry.command, String(task.pid), task.user, task.node),
  );
  if (tasks.length === 0) return empty("No process matches", "Try a part of a command, a pid, a user or a node.");
  /** @param {Task} task */
  const rowProps = (task) => ({
    key: task.key,
    "aria-current": task.key === selected && "true",
    onclick: () => go("processes", task.key),
    onkeydown: (/** @type {KeyboardEvent} */ event) => shortcut(cluster, task, event),
    ...draggable(task),
  });
  /** @param {string} key @param {string} text */
  const hint = (key, text) => h("span", {}, h("kbd", {}, key), text);
  return [
    table.view("processes", columns(cluster), tasks, rowProps),
    h(
      "footer.legend.keys",
      {},
      hint("\u2191\u2193", "select"),
      hint("Enter", "details"),
      hint("M", "move"),
      hint("H", "bring home"),
      hint("L", "lock"),
    ),
  ];
}

/** @param {Cluster} cluster @param {string | undefined} selected @returns {Child} */
export function processesView(cluster, selected) {
  const tools = [
    segmented("Show", Object.keys(KINDS), kind, (choice) => (kind = choice)),
    search("Filter processes", filter, (text) => (filter = text)),
  ];
  return [
    dropTargets(cluster),
    h(
      "div",
      { class: selected !== undefined && "split with-panel" },
      card("Processes", tools, processTable(cluster, selected)),
      selected !== undefined && processPanel(cluster, selected),
    ),
  ];
}
