// SPDX-License-Identifier: Apache-2.0
// The small parts of which the views are made.
import { h } from "./dom.js";
import { NONE, whole } from "./format.js";
import { changed } from "./store.js";

export const COLOURS = 8;

const ICONS = {
  grip: "M6 4h.01M10 4h.01M6 8h.01M10 8h.01M6 12h.01M10 12h.01",
  lock: "M4 7.5h8v6H4zM5.5 7.5V5a2.5 2.5 0 0 1 5 0v2.5",
  home: "M2.5 8 8 3l5.5 5M4 7v6.5h8V7",
  arrow: "M3 8h10M9 4l4 4-4 4",
  close: "M4 4l8 8M12 4l-8 8",
  theme: "M8 2a6 6 0 1 0 6 6.5A4.5 4.5 0 0 1 8 2z",
  warning: "M8 2.5 14 13H2zM8 6.5v3M8 11.3h.01",
  inbox: "M2 9l2-6h8l2 6v4H2zM2 9h3.5l1 1.5h3l1-1.5H14",
};

const STATUS_TEXTS = { up: "Up", blocked: "Blocked", quiet: "Quiet", incompatible: "Incompatible", down: "Down" };

/** @param {keyof typeof ICONS} name @returns {VNode} */
export function icon(name) {
  return h("svg.icon", { class: name, viewBox: "0 0 16 16", "aria-hidden": "true" }, h("path", { d: ICONS[name] }));
}

/** @param {{id: number} | undefined} node @returns {string} */
export function colourOf(node) {
  return node ? `var(--series-${(node.id - 1) % COLOURS})` : "var(--faint)";
}

/** @param {string} colour @returns {VNode} */
export function swatch(colour) {
  return h("i.swatch", { style: { background: colour } });
}

/** @param {Cluster} cluster @param {string} name @returns {VNode} */
export function nodeName(cluster, name) {
  return h("span.node-name", {}, swatch(colourOf(cluster.byName.get(name))), h("bdi", {}, name));
}

/** @param {ClusterNode} node @returns {VNode} */
export function statusBadge(node) {
  return h("span.badge", { class: node.status }, STATUS_TEXTS[node.status]);
}

/**
 * A bar with its figure.
 * @param {number | undefined} share
 * @param {string} text
 * @param {number} alarm The share at which the bar changes its colour.
 * @returns {VNode}
 */
export function meter(share, text, alarm = Infinity) {
  const width = `${Math.round(100 * Math.min(share || 0, 1))}%`;
  const fill = h("i", { class: (share || 0) > alarm && "high", style: { width } });
  return h("span.meter", {}, h("span.bar", {}, fill), h("span.figure", {}, share === undefined ? NONE : text));
}

/** @param {string} title @param {Child} tools @param {Child[]} content @returns {VNode} */
export function card(title, tools, ...content) {
  return h("section.card", { key: title }, h("header", {}, h("h2", {}, title), tools), content);
}

/** @param {string} title @param {Child[]} advice @returns {VNode} */
export function empty(title, ...advice) {
  return h("div.empty", {}, icon("inbox"), h("strong", {}, title), h("p", {}, advice));
}

/** @param {[string, Child][]} pairs @returns {VNode} */
export function facts(pairs) {
  const known = pairs.filter(([, value]) => value !== undefined && value !== false);
  return h(
    "dl.facts",
    {},
    known.map(([name, value]) => [h("dt", {}, name), h("dd", { "data-fact": name }, value)]),
  );
}

/** @param {string} label @param {string[]} choices @param {string} chosen @param {(choice: string) => void} choose */
export function segmented(label, choices, chosen, choose) {
  /** @param {string} choice */
  const button = (choice) => {
    const onclick = () => {
      choose(choice);
      changed();
    };
    return h("button", { "aria-pressed": String(choice === chosen), onclick }, choice);
  };
  return h("div.segmented", { role: "group", "aria-label": label }, choices.map(button));
}

/** @param {string} label @param {string} value @param {(text: string) => void} set @param {Props} more */
export function search(label, value, set, more = {}) {
  /** @param {Event} event */
  const oninput = (event) => {
    set(/** @type {HTMLInputElement} */ (event.target).value);
    changed();
  };
  return h("input", { type: "search", placeholder: label, "aria-label": label, value, oninput, ...more });
}

/**
 * Returns true if each word of the filter occurs in one of the texts.
 * @param {string} filter
 * @param {string[]} texts
 */
export function matches(filter, ...texts) {
  const all = texts.join("\n").toLowerCase();
  return filter
    .toLowerCase()
    .split(/\s+/)
    .every((word) => all.includes(word));
}

const collator = new Intl.Collator("en", { numeric: true });

/**
 * A table that is sorted by a click on a heading, and shows many rows a page at a time.
 * @template T
 */
export class Table {
  /**
   * @param {string} column The title of the column by which it is sorted at first.
   * @param {number} pageSize
   */
  constructor(column, pageSize) {
    /** @type {Sorting} */
    this.sorting = { column, descending: false };
    this.pageSize = pageSize;
    this.page = 0;
  }

  /** @param {Column<T>} column @returns {VNode} */
  heading(column) {
    const active = column.title === this.sorting.column;
    const direction = this.sorting.descending ? "descending" : "ascending";
    const onclick = () => {
      const isNumber = (column.style || "").includes("number");
      this.sorting = { column: column.title, descending: active ? !this.sorting.descending : isNumber };
      this.page = 0;
      changed();
    };
    const props = { class: column.style, scope: "col", "aria-sort": active && direction };
    return h("th", props, h("button", { onclick }, column.title));
  }

  /**
   * Rows without a value come last in both directions.
   * @param {Column<T>} column
   * @param {T[]} rows
   * @returns {T[]}
   */
  sorted(column, rows) {
    const sign = this.sorting.descending ? -1 : 1;
    return [...rows].sort((first, second) => {
      const [a, b] = [column.value(first), column.value(second)];
      if (a === undefined || b === undefined) return Number(a === undefined) - Number(b === undefined);
      return sign * (typeof a === "number" && typeof b === "number" ? a - b : collator.compare(String(a), String(b)));
    });
  }

  /** @param {number} count @returns {Child} */
  pager(count) {
    const first = this.page * this.pageSize;
    const last = Math.min(first + this.pageSize, count);
    /** @param {string} text @param {number} step @param {boolean} disabled */
    const button = (text, step, disabled) => {
      const onclick = () => {
        this.page += step;
        changed();
      };
      return h("button.button", { disabled, onclick }, text);
    };
    return (
      count > this.pageSize &&
      h(
        "footer.pager",
        {},
        h("span", {}, `${whole(first + 1)}\u2013${whole(last)} of ${whole(count)}`),
        button("Previous", -1, first === 0),
        button("Next", 1, last === count),
      )
    );
  }

  /** @param {string} name @param {Column<T>[]} columns @param {T[]} rows @param {(row: T) => Props} rowProps */
  view(name, columns, rows, rowProps) {
    this.page = Math.max(0, Math.min(this.page, Math.ceil(rows.length / this.pageSize) - 1));
    const by = columns.find((column) => column.title === this.sorting.column) || columns[0];
    const shown = this.sorted(by, rows).slice(this.page * this.pageSize, (this.page + 1) * this.pageSize);
    /** @param {T} row */
    const cells = (row) => columns.map((column) => h("td", { class: column.style }, column.cell(row)));
    return h(
      "div.table",
      { key: name },
      h(
        "table",
        { class: name },
        h(
          "thead",
          {},
          h(
            "tr",
            {},
            columns.map((column) => this.heading(column)),
          ),
        ),
        h(
          "tbody",
          { onkeydown: moveFocus },
          shown.map((row) => h("tr", { tabindex: 0, ...rowProps(row) }, cells(row))),
        ),
      ),
      this.pager(rows.length),
    );
  }
}

/**
 * The arrow keys go from row to row, and Enter is a click.
 * @param {KeyboardEvent} event
 */
function moveFocus(event) {
  const row = event.target;
  if (!(row instanceof HTMLTableRowElement)) return;
  if (event.key === "Enter") row.click();
  if (event.key !== "ArrowDown" && event.key !== "ArrowUp") return;
  event.preventDefault();
  const next = event.key === "ArrowDown" ? row.nextElementSibling : row.previousElementSibling;
  if (next instanceof HTMLElement) next.focus();
}
