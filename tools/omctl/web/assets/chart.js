// SPDX-License-Identifier: Apache-2.0
// A line chart over time, with a readout that follows the pointer.
import { h, widthOf } from "./dom.js";
import { NONE, clock } from "./format.js";
import { changed } from "./store.js";
import { card, swatch } from "./widgets.js";

const HEIGHT = 176;
const MARGIN = { top: 12, right: 16, bottom: 26, left: 72 };

/** @type {{title: string, time: number} | undefined} All charts mark the time that the pointer is on in one. */
let pointer;

/**
 * Returns round local times within a span.
 * @param {number} from In seconds.
 * @param {number} to
 * @param {number} most
 */
export function timeTicks(from, to, most) {
  const steps = [10, 30, 60, 120, 300, 600, 900, 1800, 3600, 7200, 10800, 21600];
  const step = steps.find((each) => (to - from) / each <= most) || 43200;
  const zone = new Date(to * 1000).getTimezoneOffset() * 60;
  const ticks = [];
  for (let time = Math.ceil((from - zone) / step) * step + zone; time <= to; time += step) {
    ticks.push({ time, text: clock(time * 1000, step < 60) });
  }
  return ticks;
}

/**
 * Returns a round value at or above all points.
 * @param {Chart} chart
 * @returns {number}
 */
function topOf(chart) {
  const highest = Math.max(
    chart.least,
    ...chart.series.map((series) => Math.max(...series.points.map((point) => point[1]))),
  );
  if (chart.binary) return 2 ** Math.ceil(Math.log2(highest));
  const magnitude = 10 ** Math.floor(Math.log10(highest));
  return magnitude * ([1, 2, 4, 6, 8].find((each) => each * magnitude >= highest) || 10);
}

/** @param {Chart} chart @param {number} time @param {boolean} onTheLeft @returns {VNode} */
function readout(chart, time, onTheLeft) {
  return h(
    "div.readout",
    { class: onTheLeft && "left" },
    h("strong", {}, clock(time * 1000, chart.step < 60)),
    chart.series.map((series) => {
      const point = series.points.find((each) => each[0] === time);
      return h(
        "span",
        {},
        swatch(series.colour),
        h("bdi", {}, series.name),
        h("b", {}, point ? chart.format(point[1]) : NONE),
      );
    }),
  );
}

/** @param {Chart} chart @returns {VNode} */
export function chartCard(chart) {
  const width = widthOf(chart.title);
  const [left, right, bottom] = [MARGIN.left, width - MARGIN.right, HEIGHT - MARGIN.bottom];
  const top = topOf(chart);
  /** @param {number} time */
  const x = (time) => (left + Math.max(0, (time - chart.from) / (chart.to - chart.from)) * (right - left)).toFixed(1);
  /** @param {number} value */
  const y = (value) => (bottom - (value / top) * (bottom - MARGIN.top)).toFixed(1);
  /**
   * A line breaks where the node was down or homed did not run.
   * @param {ChartSeries} series
   */
  const path = (series) =>
    series.points
      .map(([time, value], index) => {
        const joined = index > 0 && time - series.points[index - 1][0] <= chart.step;
        return joined ? `L${x(time)} ${y(value)}` : `M${x(time)} ${y(value)}h0.1`;
      })
      .join("");
  /** @param {PointerEvent} event */
  const onpointermove = (event) => {
    const box = /** @type {Element} */ (event.currentTarget).getBoundingClientRect();
    const share = (event.clientX - box.left - left) / (right - left);
    const time = Math.round((chart.from + share * (chart.to - chart.from)) / chart.step) * chart.step;
    pointer = time >= chart.from && time <= chart.to ? { title: chart.title, time } : undefined;
    changed();
  };
  const onpointerleave = () => {
    pointer = undefined;
    changed();
  };
  return card(
    chart.title,
    undefined,
    h(
      "div.chart",
      { "data-measure": chart.title, onpointermove, onpointerleave },
      h(
        "svg",
        { width, height: HEIGHT, role: "img", "aria-label": `${chart.title} over time` },
        [0, top / 2, top].map((value) => [
          h("line.grid", { x1: left, x2: right, y1: y(value), y2: y(value) }),
          h("text.value", { x: left - 8, y: y(value), dy: "0.35em" }, chart.format(value)),
        ]),
        timeTicks(chart.from, chart.to, (right - left) / 72).map((tick) =>
          h("text", { x: x(tick.time), y: HEIGHT - 8 }, tick.text),
        ),
        chart.series.map((series) =>
          h("path.series", {
            key: series.name,
            d: path(series),
            "data-series": series.name,
            style: { color: series.colour },
          }),
        ),
        pointer && h("line.cursor", { x1: x(pointer.time), x2: x(pointer.time), y1: MARGIN.top, y2: bottom }),
      ),
      pointer && pointer.title === chart.title && readout(chart, pointer.time, Number(x(pointer.time)) > width / 2),
    ),
  );
}
