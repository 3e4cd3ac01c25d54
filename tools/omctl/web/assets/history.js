// SPDX-License-Identifier: Apache-2.0
// The view of the past: graphs for a few nodes at a time, and the timeline.
import { chartCard } from "./chart.js";
import { h } from "./dom.js";
import { decimal, percent, rate } from "./format.js";
import { changed, query } from "./store.js";
import { timelineCard } from "./timeline.js";
import { COLOURS, colourOf, empty, icon, matches, search, segmented, swatch } from "./widgets.js";

const MOST_SUGGESTIONS = 6;

/** The columns are those of the operation `history` (docs/reference/control-socket.md). */
const CHARTS = [
  { title: "Load", column: 1, least: 1, format: decimal },
  { title: "CPU", column: 2, least: 1, format: percent },
  { title: "Memory", column: 3, least: 1, format: percent },
  { title: "Guests", column: 6, least: 2, format: decimal },
  { title: "Network in", column: 4, least: 2048, format: rate, binary: true },
  { title: "Network out", column: 5, least: 2048, format: rate, binary: true },
];

const history = query("history", 5000);
let span = "Hour";
let filter = "";
/** @type {number[] | undefined} The ids of the nodes that are shown, once the user has changed them. */
let chosen;

/**
 * All nodes of a small cluster; of a large one, this node and the busiest.
 * @param {Cluster} cluster
 */
function chosenNodes(cluster) {
  if (!chosen && cluster.nodes.length <= COLOURS) return cluster.nodes;
  const ranked = [...cluster.nodes].sort((a, b) => Number(b.self) - Number(a.self) || b.loadPerCpu - a.loadPerCpu);
  const ids = chosen || ranked.slice(0, 4).map((node) => node.id);
  chosen = ids;
  return cluster.nodes.filter((node) => ids.includes(node.id));
}

/**
 * Gives each node its usual colour, or a free one if another has that.
 * @param {ClusterNode[]} nodes
 */
function coloursOf(nodes) {
  /** @type {Map<number, string>} */
  const colours = new Map();
  for (const node of nodes) {
    let id = node.id;
    while ([...colours.values()].includes(colourOf({ id })) && id < node.id + COLOURS) id += 1;
    colours.set(node.id, colourOf({ id }));
  }
  return colours;
}

/** @param {Cluster} cluster @param {ClusterNode[]} nodes @param {Map<number, string>} colours @returns {VNode} */
function toolbar(cluster, nodes, colours) {
  const small = cluster.nodes.length <= COLOURS;
  /** @param {ClusterNode} node */
  const chip = (node) => {
    const shown = nodes.includes(node);
    const onclick = () => {
      chosen = (shown ? nodes.filter((each) => each !== node) : [...nodes, node]).map((each) => each.id);
      filter = "";
      changed();
    };
    return h(
      "button.chip",
      { key: node.name, "aria-pressed": String(shown), disabled: !shown && nodes.length >= COLOURS, onclick },
      swatch(colours.get(node.id) || "var(--border)"),
      h("bdi", {}, node.name),
      shown && !small && icon("close"),
    );
  };
  const suggestions = cluster.nodes.filter(
    (node) => filter !== "" && !nodes.includes(node) && matches(filter, node.name),
  );
  return h(
    "div.toolbar",
    {},
    segmented("Span", ["Hour", "Day"], span, (choice) => (span = choice)),
    (small ? cluster.nodes : nodes).map(chip),
    !small && [
      search("Add a node", filter, (text) => (filter = text)),
      suggestions.slice(0, MOST_SUGGESTIONS).map(chip),
    ],
  );
}

/** @param {ClusterNode[]} nodes @param {Map<number, string>} colours @returns {Child} */
function charts(nodes, colours) {
  const ids = nodes.map((node) => node.id);
  const answer = /** @type {HistoryAnswer | undefined} */ (history({ span: span.toLowerCase(), nodes: ids }));
  if (nodes.length === 0) return h("div.card", {}, empty("No node is chosen", "Choose up to eight above."));
  if (answer && !answer.ok) return h("div.card", {}, empty("The history is not available", answer.reason));
  const {
    now_s: now,
    step_s: step,
    span_s: length,
    nodes: recorded,
  } = answer || { now_s: Date.now() / 1000, step_s: 10, span_s: 3600, nodes: [] };
  // A young cluster's few points get the whole width.
  const first = Math.min(
    now - 12 * step,
    ...recorded.map((each) => (each.points.length > 0 ? each.points[0][0] : now)),
  );
  return h(
    "div.charts",
    {},
    CHARTS.map((chart) =>
      chartCard({
        ...chart,
        from: Math.max(first, now - length),
        to: now,
        step,
        series: recorded.map((each, index) => ({
          name: nodes[index].name,
          colour: colours.get(each.id) || "",
          points: each.points.map((point) => [point[0], point[chart.column]]),
        })),
      }),
    ),
  );
}

/** @param {Cluster} cluster @returns {Child} */
export function historyView(cluster) {
  const nodes = chosenNodes(cluster);
  const colours = coloursOf(nodes);
  return [
    toolbar(cluster, nodes, colours),
    charts(nodes, colours),
    timelineCard(cluster, span === "Hour" ? 3600 : 86400),
  ];
}
