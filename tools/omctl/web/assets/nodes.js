// SPDX-License-Identifier: Apache-2.0
// The table of all nodes, and the panel of the selected one.
import { askToExpel, bringAllHome, orderNode } from "./actions.js";
import { h } from "./dom.js";
import { draggable, dropTarget } from "./drag.js";
import { NONE, ago, bytes, decimal, duration, percent, plural, rate, shortCommand, whole } from "./format.js";
import { go, linkTo } from "./store.js";
import { Table, card, empty, facts, icon, matches, meter, nodeName, search, statusBadge } from "./widgets.js";

const MOST_LISTED = 5;

/** @type {Table<ClusterNode>} */
const table = new Table("ID", 25);
let filter = "";

/** @param {ClusterNode} node @param {number} value @returns {number | undefined} */
const told = (node, value) => (node.reports ? value : undefined);
/** @param {ClusterNode} node @param {number} value @returns {number | undefined} */
const ifUp = (node, value) => (node.status === "down" ? undefined : value);

/** @param {ClusterNode} node */
const loadMeter = (node) =>
  meter(told(node, node.loadPerCpu), `${decimal(node.runnable)} / ${decimal(node.cpus)}`, 1.05);
/** @param {ClusterNode} node */
const cpuMeter = (node) => meter(told(node, node.utilisation), percent(node.utilisation));
/** @param {ClusterNode} node */
const memoryMeter = (node) =>
  meter(ifUp(node, node.memory), `${percent(node.memory)} of ${bytes(node.total_bytes)}`, 0.9);

/** @param {Cluster} cluster @returns {Column<ClusterNode>[]} */
function columns(cluster) {
  /**
   * @param {string} title
   * @param {string} style
   * @param {(node: ClusterNode) => number | undefined} value
   * @param {(value: number) => string} format
   * @returns {Column<ClusterNode>}
   */
  const figure = (title, style, value, format) => ({
    title,
    style: `number ${style}`,
    value,
    cell: (node) => {
      const number = value(node);
      return number === undefined ? NONE : format(number);
    },
  });
  return [
    { title: "ID", style: "medium muted id", value: (node) => node.id, cell: (node) => node.id },
    {
      title: "Node",
      style: "name",
      value: (node) => node.name,
      cell: (node) => [nodeName(cluster, node.name), node.self && h("span.tag.medium", {}, "this node")],
    },
    { title: "State", value: (node) => node.status, cell: statusBadge },
    { title: "Load / CPUs", style: "number gauge", value: (node) => told(node, node.loadPerCpu), cell: loadMeter },
    { title: "CPU", style: "number gauge medium", value: (node) => told(node, node.utilisation), cell: cpuMeter },
    { title: "Memory", style: "number gauge medium", value: (node) => ifUp(node, node.memory), cell: memoryMeter },
    figure("Network", "wide", (node) => node.traffic, rate),
    figure("Guests", "wide", (node) => ifUp(node, node.guests), whole),
    figure("Away", "wide", (node) => ifUp(node, node.away), whole),
  ];
}

/** @param {Cluster} cluster @param {ClusterNode} selected @returns {VNode} */
export function nodeTable(cluster, selected) {
  const nodes = cluster.nodes.filter((node) => matches(filter, node.name, node.endpoint, node.status));
  /** @param {ClusterNode} node */
  const rowProps = (node) => ({
    key: node.name,
    "aria-current": node === selected && "true",
    onclick: () => go("cluster", node.name),
    ...dropTarget(node),
  });
  return card(
    "Nodes",
    search("Filter by name, address or state", filter, (text) => (filter = text)),
    nodes.length === 0
      ? empty("No node matches", "Try a part of a name, or a state such as down.")
      : table.view("nodes", columns(cluster), nodes, rowProps),
  );
}

/** @param {Cluster} cluster @param {ClusterNode} node @param {Task[]} ours @returns {Child} */
function nodeActions(cluster, node, ours) {
  const { administrator, settings, lost = [] } = cluster.state;
  /** @param {string} text @param {boolean} enabled @param {() => unknown} onclick */
  const button = (text, enabled, onclick) => h("button.button", { disabled: !enabled, onclick }, text);
  if (node.status === "down") {
    const isLost = lost.some((each) => each.name === node.name);
    return h(
      "div.actions",
      {},
      button("Forget this node", administrator && isLost, () => orderNode(node, "forget")),
    );
  }
  const obeys = administrator && (node.self || node.remote_admin === true);
  // A quiet node accepts nobody, blocked or not, and does not say which.
  const blocked = node.self ? settings.block : !node.accepts;
  return [
    h(
      "div.actions",
      {},
      (!blocked || (node.quiet && !node.self)) && button("Block", obeys, () => orderNode(node, "block")),
      blocked && button("Unblock", obeys, () => orderNode(node, "unblock")),
      button("Expel guests", obeys, () => askToExpel(node)),
      ours.length > 0 && button(`Bring ${whole(ours.length)} home`, true, () => bringAllHome(ours)),
    ),
    !administrator && h("p.hint", {}, "Only root and the user who runs homed can block a node or expel guests."),
    administrator &&
      !obeys &&
      h("p.hint", {}, "To control it from here, run ", h("code", {}, "omctl set remote_admin on"), " there."),
  ];
}

/** @param {Task[]} tasks @returns {Child} */
function residents(tasks) {
  const busiest = [...tasks].sort((a, b) => b.entry.cpu_ms - a.entry.cpu_ms).slice(0, MOST_LISTED);
  /** @param {Task} task */
  const item = (task) =>
    h(
      "li",
      { key: task.key },
      h(
        "a",
        { href: linkTo("processes", task.key), draggable: "false", ...draggable(task) },
        icon("grip"),
        h("code", {}, shortCommand(task.entry.command)),
        task.home !== task.node && h("span.muted", {}, "of ", h("bdi", {}, task.home)),
        h("span.muted", {}, task.pid),
      ),
    );
  return (
    tasks.length > 0 &&
    h(
      "ul.residents",
      {},
      busiest.sort((a, b) => a.pid - b.pid).map(item),
      tasks.length > MOST_LISTED &&
        h(
          "li.more",
          {},
          h(
            "a",
            { href: linkTo("processes") },
            `and ${plural(tasks.length - MOST_LISTED, "more process", "more processes")}`,
          ),
        ),
    )
  );
}

/** @param {Cluster} cluster @param {ClusterNode} node @returns {VNode} */
export function nodePanel(cluster, node) {
  const tasks = [...cluster.tasks.values()];
  const { uid, administrator, problems } = cluster.state;
  const ours = tasks.filter(
    (task) =>
      task.own &&
      task.node !== task.home &&
      (node.self || task.node === node.name) &&
      (administrator || task.entry.uid === uid),
  );
  const problem = problems.find((each) => each.endpoint === node.endpoint);
  const up = node.status !== "down";
  return h(
    "section.card.node-panel",
    {},
    h(
      "header",
      {},
      h("h2", {}, nodeName(cluster, node.name)),
      node.self && h("span.tag", {}, "this node"),
      statusBadge(node),
    ),
    h(
      "div.body",
      {},
      facts([
        ["Load / CPUs", up && loadMeter(node)],
        ["CPU", up && cpuMeter(node)],
        ["Memory", up && memoryMeter(node)],
        [
          "Network",
          node.traffic !== undefined && `${rate(node.receive_bytes_per_s)} in, ${rate(node.transmit_bytes_per_s)} out`,
        ],
        ["Processes", up && `${plural(node.guests, "guest")} here, ${whole(node.away)} away`],
        [
          "Address",
          [node.endpoint, up && node.rtt_ms !== undefined && h("span.muted", {}, ` \u00b7 ${duration(node.rtt_ms)}`)],
        ],
        ["Last heard", !up && ago(node.age_ms)],
        ["Problem", problem && problem.problem],
      ]),
      nodeActions(cluster, node, ours),
    ),
    residents(tasks.filter((task) => task.node === node.name)),
  );
}
