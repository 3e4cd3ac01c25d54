// SPDX-License-Identifier: Apache-2.0
// The view of the cluster: totals, the map, the latest moves and the nodes.
import { h } from "./dom.js";
import { causeOf } from "./explain.js";
import { ago, bytes, decimal, percent, plural, rate, shortCommand, whole } from "./format.js";
import { mapCard } from "./map.js";
import { taskKey } from "./model.js";
import { nodePanel, nodeTable } from "./nodes.js";
import { progressOf } from "./process.js";
import { linkTo } from "./store.js";
import { card, icon } from "./widgets.js";

const MOST_MOVES = 4;

/** @param {Cluster} cluster @returns {VNode} */
function totals(cluster) {
  const up = cluster.nodes.filter((node) => node.status !== "down");
  const reporting = up.filter((node) => node.reports);
  /** @param {ClusterNode[]} nodes @param {(node: ClusterNode) => number} value */
  const sum = (nodes, value) => nodes.reduce((total, node) => total + value(node), 0);
  const cpus = sum(reporting, (node) => node.cpus);
  const memory = sum(up, (node) => node.total_bytes);
  const used = memory - sum(up, (node) => node.free_bytes);
  const down = cluster.nodes.length - up.length;
  const closed = up.filter((node) => node.status !== "up").length;
  const homes = up.filter((node) => node.away > 0).length;
  const trouble = [
    down > 0 && h("span.bad", {}, `${whole(down)} down`),
    down > 0 && closed > 0 && ", ",
    closed > 0 && `${whole(closed)} closed to guests`,
  ];
  /** @param {string} title @param {Child} figure @param {Child} note */
  const tile = (title, figure, note) =>
    h("div.card.tile", { "data-total": title }, h("h2", {}, title), h("strong", {}, figure), h("span", {}, note));
  return h(
    "div.totals",
    {},
    tile(
      "Nodes up",
      [whole(up.length), h("small", {}, ` of ${whole(cluster.nodes.length)}`)],
      down + closed > 0 ? trouble : "all take guests",
    ),
    tile(
      "CPU",
      percent(sum(reporting, (node) => node.utilisation * node.cpus) / (cpus || 1)),
      `load ${decimal(sum(reporting, (node) => node.runnable))} on ${plural(cpus, "CPU")}`,
    ),
    tile("Memory", percent(used / (memory || 1)), `${bytes(used)} of ${bytes(memory)}`),
    tile(
      "Guests",
      whole(sum(up, (node) => node.guests)),
      homes > 0 ? `from ${plural(homes, "home")}` : "everything runs at home",
    ),
    tile("Network", rate(sum(reporting, (node) => node.transmit_bytes_per_s || 0)), "sent by all nodes"),
  );
}

/** @param {Cluster} cluster @returns {VNode} */
function latestMoves(cluster) {
  const { transfers, stays, now_ms: now } = cluster.state;
  /**
   * @param {string} key
   * @param {{home: string, pid: number}} process
   * @param {string} command
   * @param {Child} path
   * @param {Child} note
   * @param {Child} time
   */
  const item = (key, process, command, path, note, time) =>
    h(
      "li",
      { key },
      h(
        "a",
        { href: linkTo("processes", taskKey(process.home, process.pid)) },
        h("code", {}, shortCommand(command)),
        h("span.path", {}, path),
        h("span.muted", {}, note),
        h("span.muted.time", {}, time),
      ),
    );
  /** @param {string} from @param {string} to */
  const path = (from, to) => [h("bdi", {}, from), icon("arrow"), h("bdi", {}, to)];
  const underWay = transfers.map((transfer) => {
    const key = taskKey(transfer.home, transfer.pid);
    const task = cluster.tasks.get(key);
    return item(
      key,
      transfer,
      task ? task.entry.command : "",
      path(transfer.from, transfer.to),
      progressOf(transfer),
      "now",
    );
  });
  /** @param {Stay} stay */
  const timeOf = (stay) => (stay.lost && stay.ended_ms) || stay.began_ms;
  const past = stays
    .filter((stay) => stay.from || stay.lost || stay.cause === "guest")
    .sort((a, b) => timeOf(b) - timeOf(a))
    .map((stay) =>
      item(
        String(stay.id),
        stay,
        stay.command,
        path(stay.from || stay.home, stay.node),
        stay.lost ? h("span.bad", {}, "lost there") : causeOf(stay),
        ago(now - timeOf(stay)),
      ),
    );
  const items = [...underWay, ...past].slice(0, MOST_MOVES);
  return card(
    "Latest moves",
    h("a", { href: linkTo("history") }, "Timeline"),
    items.length > 0
      ? h("ul.moves", {}, items)
      : h(
          "p.body.muted",
          {},
          "No move is on record here. Programs can move if they are started with ",
          h("code", {}, "omctl run"),
          ".",
        ),
  );
}

/**
 * Peers that have never answered are in no list of nodes.
 * @param {Cluster} cluster
 * @returns {Child}
 */
function unreachablePeers(cluster) {
  const known = new Set(cluster.state.nodes.concat(cluster.nodes).map((node) => node.endpoint));
  const [first, ...others] = cluster.state.problems.filter((each) => !known.has(each.endpoint));
  return (
    first &&
    h(
      "p.banner.notice",
      {},
      icon("warning"),
      h(
        "span",
        {},
        `The peer ${first.endpoint} cannot be reached: ${first.problem}.`,
        others.length > 0 && ` The same goes for ${plural(others.length, "other")}.`,
      ),
    )
  );
}

/**
 * @param {Cluster} cluster
 * @param {string | undefined} name The selected node.
 * @returns {Child}
 */
export function clusterView(cluster, name) {
  const selected = cluster.byName.get(name || "") || cluster.byName.get(cluster.state.node) || cluster.nodes[0];
  return [
    unreachablePeers(cluster),
    totals(cluster),
    h(
      "div.split",
      {},
      mapCard(cluster, selected),
      h("div.stack", {}, nodePanel(cluster, selected), latestMoves(cluster)),
    ),
    nodeTable(cluster, selected),
  ];
}
