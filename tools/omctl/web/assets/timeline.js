// SPDX-License-Identifier: Apache-2.0
// The timeline of which process ran where: a row for each process, and a bar for each of its stays.
import { timeTicks } from "./chart.js";
import { h, widthOf } from "./dom.js";
import { causeOf } from "./explain.js";
import { clock, duration, shortCommand, whole } from "./format.js";
import { taskKey } from "./model.js";
import { changed, linkTo, query } from "./store.js";
import { card, colourOf, empty, matches, search } from "./widgets.js";

const PAGE_ROWS = 20;

const timeline = query("timeline", 5000);
let filter = "";
let mostRows = PAGE_ROWS;

/**
 * Groups the stays by process, the most recently active first.
 * @param {TimelineAnswer} answer
 * @returns {Stay[][]}
 */
function rowsOf(answer) {
  /** @type {Map<string, Stay[]>} */
  const rows = new Map();
  for (const stay of answer.stays) {
    const key = `${stay.start_ticks} ${taskKey(stay.home, stay.pid)}`;
    const row = rows.get(key) || [];
    row.push(stay);
    rows.set(key, row);
  }
  /** @param {Stay[]} row */
  const end = (row) => row[row.length - 1].ended_ms || answer.now_ms;
  return [...rows.values()]
    .filter((row) => row.some((stay) => matches(filter, stay.command, String(stay.pid), stay.node)))
    .sort((a, b) => end(b) - end(a) || a[0].began_ms - b[0].began_ms);
}

/** @param {Cluster} cluster @param {Stay[][]} rows @param {number} earliest @param {number} now @returns {VNode} */
function gantt(cluster, rows, earliest, now) {
  const from = Math.min(now - 60000, Math.max(earliest, Math.min(...rows.map((row) => row[0].began_ms))));
  /** @param {number} time */
  const share = (time) => Math.min(1, Math.max(0, (time - from) / (now - from)));
  const width = widthOf("timeline");
  /** @param {Stay} stay */
  const bar = (stay) => {
    const end = stay.ended_ms || now;
    const length = share(end) - share(stay.began_ms);
    const style = {
      right: `${(100 * (1 - share(end))).toFixed(2)}%`,
      width: `${(100 * length).toFixed(2)}%`,
      "--colour": colourOf(cluster.byName.get(stay.node)),
    };
    const title =
      `${stay.node}, ${causeOf(stay)}: ${duration(end - stay.began_ms)} from ${clock(stay.began_ms)}` +
      (stay.lost ? ", then lost" : "");
    return h(
      "span.stay",
      { key: stay.id, class: stay.lost && "lost", style, title, "data-on": stay.node },
      length * width > 48 && h("bdi", {}, stay.node),
    );
  };
  const ticks = timeTicks(from / 1000, now / 1000, width / 84).filter(
    (tick) => Math.abs(share(tick.time * 1000) - 0.5) < 0.47,
  );
  return h(
    "div.gantt",
    {},
    rows.map((row) => {
      const last = row[row.length - 1];
      const key = taskKey(last.home, last.pid);
      return h(
        "a.row",
        { key: row[0].id, href: linkTo("processes", key), "data-timeline": key },
        h("span.label", {}, h("code", {}, shortCommand(last.command)), h("span.muted", {}, last.pid)),
        h("span.track", {}, row.map(bar)),
      );
    }),
    h(
      "div.row.axis",
      {},
      h("span.label"),
      h(
        "span.track",
        { "data-measure": "timeline" },
        ticks.map((tick) =>
          h("span", { style: { left: `${(100 * share(tick.time * 1000)).toFixed(2)}%` } }, tick.text),
        ),
      ),
    ),
  );
}

/**
 * @param {Cluster} cluster
 * @param {number} span In seconds.
 * @returns {Child}
 */
function content(cluster, span) {
  const answer = /** @type {TimelineAnswer | undefined} */ (timeline({ span_s: span }));
  if (!answer) return h("p.body.muted", {}, "Loading\u2026");
  if (!answer.ok) return empty("The timeline is not available", answer.reason);
  const rows = rowsOf(answer);
  if (rows.length === 0 && filter) return empty("No process matches", "Try a part of a command, a pid or a node.");
  if (rows.length === 0)
    return empty("Nothing has run in this time", "A process shows here once it moves or has computed for 2 s.");
  const onclick = () => {
    mostRows += 5 * PAGE_ROWS;
    changed();
  };
  return [
    gantt(cluster, rows.slice(0, mostRows), answer.now_ms - 1000 * span, answer.now_ms),
    rows.length > mostRows &&
      h(
        "footer.pager",
        {},
        h("span", {}, `${whole(mostRows)} of ${whole(rows.length)} processes`),
        h("button.button", { onclick }, "Show more"),
      ),
  ];
}

/**
 * @param {Cluster} cluster
 * @param {number} span In seconds.
 * @returns {VNode}
 */
export function timelineCard(cluster, span) {
  return card(
    "Which process ran where",
    search("Filter the timeline", filter, (text) => (filter = text)),
    content(cluster, span),
  );
}
