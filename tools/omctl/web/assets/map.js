// SPDX-License-Identifier: Apache-2.0
// The picture of the cluster: a ring while the nodes fit on one, and a heat map beyond that. Lines lead from homes to
// the nodes that have their guests.
import { h, widthOf } from "./dom.js";
import { draggable, dropTarget } from "./drag.js";
import { clip, decimal, percent, plural, rate, shortCommand } from "./format.js";
import { go, store } from "./store.js";
import { card, colourOf, segmented } from "./widgets.js";

const MOST_LINES = 120;
const HEAT_STEPS = 5;

/** @typedef {{width: number, height: number, radius: number, ring: boolean, places: Map<string, Point>}} Layout */

/** @typedef {{share: (node: ClusterNode, busiest: number) => number, most: (busiest: number) => string}} Measure */

/** @type {Record<string, Measure>} What the heat map can show. */
const MEASURES = {
  Load: { share: (node) => node.loadPerCpu / 2, most: () => "2 per CPU" },
  CPU: { share: (node) => node.utilisation, most: () => "100%" },
  Memory: { share: (node) => node.memory, most: () => "100%" },
  Network: { share: (node, busiest) => (node.traffic || 0) / busiest, most: rate },
};
let measure = "Load";

/**
 * @param {ClusterNode[]} nodes
 * @param {number} width
 * @returns {Layout | undefined} Nothing if they do not fit.
 */
function ringLayout(nodes, width) {
  const count = nodes.length;
  const height = count <= 2 ? 280 : Math.min(count <= 6 ? 460 : 620, Math.max(400, width));
  const radius = count <= 8 && width >= 480 ? 38 : 25;
  const margin = radius + 34;
  const rx = Math.min(width / 2 - margin, height * 0.62);
  const ry = height / 2 - margin - 14;
  if (count > 2 && 2 * Math.min(rx, ry) * Math.sin(Math.PI / count) < 2 * radius + 58) return undefined;
  const places = new Map(
    nodes.map((node, index) => {
      const angle = Math.PI + (2 * Math.PI * index) / count;
      const reach = count === 1 ? 0 : 1;
      return [
        node.name,
        { x: width / 2 + reach * rx * Math.cos(angle), y: height / 2 - 8 + reach * ry * Math.sin(angle) },
      ];
    }),
  );
  return { width, height, radius, ring: true, places };
}

/** @param {ClusterNode[]} nodes @param {number} width @returns {Layout} */
function gridLayout(nodes, width) {
  const inner = width - 32;
  const wanted = Math.max(11, Math.min(64, Math.sqrt((inner * 420) / nodes.length)));
  const columns = Math.max(1, Math.floor(inner / wanted));
  const pitch = inner / columns;
  const places = new Map(
    nodes.map((node, index) => [
      node.name,
      { x: 16 + ((index % columns) + 0.5) * pitch, y: 16 + (Math.floor(index / columns) + 0.5) * pitch },
    ]),
  );
  const height = 32 + Math.ceil(nodes.length / columns) * pitch;
  return { width, height, radius: pitch / 2 - Math.max(1, pitch / 18), ring: false, places };
}

/**
 * Returns a curve that bends to its right, so that the two directions between two nodes stay apart.
 * @param {Layout} layout
 * @param {{from: string, to: string}} edge
 */
function curve(layout, edge) {
  const a = layout.places.get(edge.from);
  const b = layout.places.get(edge.to);
  if (!a || !b || a === b) return undefined;
  const bend = { x: (a.x + b.x) / 2 - (b.y - a.y) * 0.1, y: (a.y + b.y) / 2 + (b.x - a.x) * 0.1 };
  // On a full ring, the line between two neighbours would run through their labels.
  if (layout.ring && layout.places.size > 6) {
    bend.x += 0.6 * (layout.width / 2 - bend.x);
    bend.y += 0.6 * (layout.height / 2 - bend.y);
  }
  const gap = layout.ring ? layout.radius + 5 : 0;
  /** @param {Point} end @param {number} distance @returns {Point} */
  const inset = (end, distance) => {
    const share = distance / Math.hypot(bend.x - end.x, bend.y - end.y);
    return { x: end.x + (bend.x - end.x) * share, y: end.y + (bend.y - end.y) * share };
  };
  const [start, end] = [inset(a, gap), inset(b, gap + (layout.ring ? 7 : 0))];
  /** @param {Point} point */
  const text = (point) => `${point.x.toFixed(1)} ${point.y.toFixed(1)}`;
  return {
    path: `M${text(start)} Q${text(bend)} ${text(end)}`,
    middle: text({ x: (start.x + end.x) / 4 + bend.x / 2, y: (start.y + end.y) / 4 + bend.y / 2 }),
    tip: `translate(${text(end)}) rotate(${((Math.atan2(end.y - bend.y, end.x - bend.x) * 180) / Math.PI).toFixed(0)})`,
  };
}

/** @param {Cluster} cluster @param {Layout} layout @param {ClusterNode} selected @returns {Child} */
function lines(cluster, layout, selected) {
  /** @param {Edge} edge */
  const touches = (edge) => edge.from === selected.name || edge.to === selected.name;
  const edges = [...cluster.edges].sort(([, a], [, b]) => Number(touches(b)) - Number(touches(a)) || b.count - a.count);
  return edges
    .slice(0, MOST_LINES)
    .reverse()
    .map(([key, edge]) => {
      const line = curve(layout, edge);
      const faint = !touches(edge) && (!layout.ring || edges.length > 12);
      const style = { color: layout.ring ? colourOf(cluster.byName.get(edge.from)) : "var(--text)" };
      return (
        line &&
        h(
          "g.edge",
          { key, class: faint && "faint", style, "data-from": edge.from, "data-to": edge.to },
          h("path.line", { d: line.path }),
          layout.ring
            ? h("path.tip", { d: "M7 0-2 4.5V-4.5z", transform: line.tip })
            : h("circle.tip", { r: 2.5, transform: line.tip }),
          layout.ring &&
            !faint &&
            h(
              "g",
              { transform: `translate(${line.middle})` },
              h("circle.count", { r: edge.count > 99 ? 13 : 10 }),
              h("text", { dy: "0.35em" }, edge.count),
            ),
        )
      );
    });
}

/** @param {Cluster} cluster @param {Layout} layout @returns {Child} */
function moves(cluster, layout) {
  /** @param {string} kind @param {string} key @param {{from: string, to: string}} edge */
  const draw = (kind, key, edge) => {
    const line = curve(layout, edge);
    return (
      line &&
      h(
        "g.move",
        { key, class: kind },
        h("path", { d: line.path }),
        h("circle", { r: layout.ring ? 7 : 4, style: { "offset-path": `path("${line.path}")` } }),
      )
    );
  };
  return [
    cluster.state.transfers.map((transfer) => draw("under-way", `${transfer.pid} ${transfer.home}`, transfer)),
    store.flights.map((flight) => draw("done", String(flight.id), flight)),
  ];
}

/** @param {ClusterNode} node @returns {string} */
function summary(node) {
  if (!node.reports) return `${node.name}: ${node.status}`;
  return (
    `${node.name}: load ${decimal(node.runnable)} on ${plural(node.cpus, "CPU")}, CPU ${percent(node.utilisation)}, ` +
    `memory ${percent(node.memory)}, network ${rate(node.traffic)}, ${plural(node.guests, "guest")}`
  );
}

/** @param {ClusterNode} node @param {ClusterNode} selected @param {Point} at @returns {Props} */
function nodeProps(node, selected, at) {
  return {
    key: node.name,
    class: [node.status, node === selected && "selected", node.self && "self"].filter(Boolean).join(" "),
    transform: `translate(${at.x.toFixed(1)} ${at.y.toFixed(1)})`,
    onclick: () => go("cluster", node.name),
    ...dropTarget(node),
  };
}

/**
 * The dots above a node: the processes there that this node knows, the busiest first.
 * @param {Cluster} cluster
 * @param {ClusterNode} node
 * @param {number} orbit
 * @returns {Child}
 */
function processDots(cluster, node, orbit) {
  const step = 17 / orbit;
  const shown = [...cluster.tasks.values()]
    .filter((task) => task.node === node.name)
    .sort((a, b) => b.entry.cpu_ms - a.entry.cpu_ms)
    .slice(0, Math.floor(3.6 / step))
    .sort((a, b) => a.pid - b.pid);
  return shown.map((task, index) => {
    const angle = -Math.PI / 2 + (index - (shown.length - 1) / 2) * step;
    /** @param {Event} event */
    const onclick = (event) => {
      event.stopPropagation();
      go("processes", task.key);
    };
    return h(
      "circle.process",
      {
        key: task.key,
        class: task.cpu !== undefined && task.cpu < 0.02 && "idle",
        r: 6,
        onclick,
        ...draggable(task),
        cx: (orbit * Math.cos(angle)).toFixed(1),
        cy: (orbit * Math.sin(angle)).toFixed(1),
        style: { color: colourOf(cluster.byName.get(task.home)) },
      },
      h("title", {}, `${task.pid} ${clip(shortCommand(task.entry.command), 80)}`),
    );
  });
}

/** @param {Cluster} cluster @param {Layout} layout @param {ClusterNode} node @param {Props} props @returns {VNode} */
function ringNode(cluster, layout, node, props) {
  const { radius } = layout;
  const large = radius > 30;
  const used = node.reports ? Math.round(100 * node.utilisation) : 0;
  const note = node.status === "up" ? `load ${decimal(node.runnable)} / ${decimal(node.cpus)}` : node.status;
  return h(
    "g.ring-node",
    { ...props, style: { color: colourOf(node) } },
    h("title", {}, summary(node)),
    h("circle.halo", { r: radius + 5 }),
    h("circle.disc", { r: radius - 3 }),
    used > 0 && h("circle.gauge", { r: radius - 3, pathLength: 100, style: { "stroke-dasharray": `${used} 100` } }),
    h(
      "text.figure",
      { class: large && "large", dy: large && node.reports ? 2 : "0.35em" },
      node.reports ? `${used}%` : node.status === "down" ? "\u2715" : "?",
    ),
    large && node.reports && h("text.unit", { dy: 17 }, "CPU"),
    h("text.name", { y: radius + 22 }, clip(node.name, large ? 18 : 12)),
    h("text.note", { y: radius + 37 }, note),
    processDots(cluster, node, radius + 15),
  );
}

/** @param {Layout} layout @param {ClusterNode} node @param {number} share @param {Props} props @returns {VNode} */
function gridNode(layout, node, share, props) {
  const r = Number(layout.radius.toFixed(1));
  const heat = node.reports ? Math.min(HEAT_STEPS - 1, Math.floor(share * HEAT_STEPS)) : "none";
  const mark = node.status === "down" ? `M${-r / 2} ${-r / 2}l${r} ${r}m0 ${-r}l${-r} ${r}` : `M${-r / 2} 0h${r}`;
  const labelled = r >= 14;
  return h(
    "g.cell",
    { ...props, "data-heat": heat },
    h("title", {}, summary(node)),
    h("rect", { x: -r, y: -r, width: 2 * r, height: 2 * r, rx: Math.max(2, r / 4) }),
    labelled && h("text", { dy: node.status === "up" ? "0.35em" : r - 4 }, node.id),
    node.status !== "up" && h("path", { d: mark, transform: labelled && `translate(0 ${-r / 4}) scale(0.7)` }),
  );
}

/** @param {Cluster} cluster @param {boolean} ring @param {number} busiest @returns {VNode} */
function legend(cluster, ring, busiest) {
  if (ring) {
    const alone = cluster.nodes.length === 1;
    return h(
      "footer.legend",
      {},
      alone
        ? h("span", {}, "This node is alone. Add another with ", h("code", {}, "omctl cluster invite"), ".")
        : [h("span", {}, "Lines lead from a home to its guests."), h("span", {}, "Drag a dot to move its process.")],
    );
  }
  const steps = Array.from({ length: HEAT_STEPS }, (_, heat) => h("i", { "data-heat": heat }));
  return h(
    "footer.legend",
    {},
    h("span.scale", {}, "0", steps, MEASURES[measure].most(busiest)),
    h("span", {}, "\u2715 down \u00a0 \u2013 takes no guests"),
    h(
      "span",
      {},
      "Lines lead from a home to its guests.",
      cluster.edges.size > MOST_LINES &&
        ` ${MOST_LINES} of ${cluster.edges.size} are drawn; select a node to see its own.`,
    ),
  );
}

/** @param {Cluster} cluster @param {ClusterNode} selected @returns {VNode} */
export function mapCard(cluster, selected) {
  const width = widthOf("map");
  const layout = ringLayout(cluster.nodes, width) || gridLayout(cluster.nodes, width);
  const busiest = Math.max(1024, ...cluster.nodes.map((node) => node.traffic || 0));
  const nodes = cluster.nodes.map((node) => {
    const props = nodeProps(node, selected, layout.places.get(node.name) || { x: 0, y: 0 });
    if (layout.ring) return ringNode(cluster, layout, node, props);
    return gridNode(layout, node, MEASURES[measure].share(node, busiest), props);
  });
  const crowded = [...cluster.edges.values()].filter((edge) => edge.from === selected.name).length > 12;
  const nodeLayer = h("g", { key: "nodes" }, nodes);
  const lineLayer = h("g", { key: "lines", class: crowded && "crowded" }, lines(cluster, layout, selected));
  const moveLayer = h("g", { key: "moves" }, moves(cluster, layout));
  const label = "Map of the cluster. The table below has the same figures.";
  return card(
    "Map",
    !layout.ring && segmented("Colour by", Object.keys(MEASURES), measure, (choice) => (measure = choice)),
    h(
      "div.map",
      { "data-measure": "map" },
      h(
        "svg",
        {
          width,
          height: Math.ceil(layout.height),
          role: "img",
          "aria-label": label,
          class: layout.ring ? "ring" : "grid",
        },
        layout.ring ? [moveLayer, lineLayer, nodeLayer] : [nodeLayer, lineLayer, moveLayer],
      ),
    ),
    legend(cluster, layout.ring, busiest),
  );
}
