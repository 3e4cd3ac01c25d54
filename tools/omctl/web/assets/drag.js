// SPDX-License-Identifier: Apache-2.0
// Dragging a process to a node. Pointer events serve mouse, pen and touch alike, and work on SVG elements too.
import { move } from "./actions.js";
import { h } from "./dom.js";
import { clip, shortCommand } from "./format.js";
import { canMoveTo } from "./model.js";
import { changed, store } from "./store.js";
import { icon } from "./widgets.js";

const THRESHOLD_PX = 5;

/** @param {Point} point @returns {string | undefined} */
function nodeAt(point) {
  const element = document.elementFromPoint(point.x, point.y);
  const target = element && element.closest("[data-node]");
  return (target && target.getAttribute("data-node")) || undefined;
}

/** @param {Point} point @returns {Record<string, string>} */
function positionOf(point) {
  return { left: `${point.x}px`, top: `${point.y}px` };
}

/** The release of the button would otherwise count as a click on what is under it. */
function swallowClick() {
  /** @param {Event} event */
  const swallow = (event) => {
    event.stopPropagation();
    event.preventDefault();
  };
  window.addEventListener("click", swallow, true);
  setTimeout(() => window.removeEventListener("click", swallow, true));
}

/** @param {Task} task @param {PointerEvent} down */
function begin(task, down) {
  if (down.button !== 0 || !down.isPrimary) return;
  const listening = new AbortController();
  const options = { signal: listening.signal };
  const end = () => {
    listening.abort();
    store.drag = undefined;
    changed();
  };
  window.addEventListener(
    "pointermove",
    (event) => {
      const at = { x: event.clientX, y: event.clientY };
      if (!store.drag && Math.hypot(at.x - down.clientX, at.y - down.clientY) < THRESHOLD_PX) return;
      const over = nodeAt(at);
      const label = document.querySelector(".drag-label");
      // Drawing a thousand nodes again for each pixel would make the label lag behind the pointer.
      if (store.drag && store.drag.over === over && label instanceof HTMLElement) {
        Object.assign(label.style, positionOf(at));
      } else changed();
      store.drag = { task, at, over };
    },
    options,
  );
  window.addEventListener(
    "pointerup",
    (event) => {
      const wasDragged = store.drag !== undefined;
      const node = nodeAt({ x: event.clientX, y: event.clientY });
      end();
      if (wasDragged) swallowClick();
      if (wasDragged && node !== undefined) move(task, node);
    },
    options,
  );
  window.addEventListener("pointercancel", end, options);
  window.addEventListener("keydown", (event) => event.key === "Escape" && end(), options);
}

/**
 * Returns the properties of an element by which this process can be dragged.
 * @param {Task} task
 * @returns {Props}
 */
export function draggable(task) {
  return { "data-process": task.key, onpointerdown: (/** @type {PointerEvent} */ event) => begin(task, event) };
}

/**
 * Returns the properties of an element on which processes can be dropped.
 * @param {ClusterNode} node
 * @returns {Props}
 */
export function dropTarget(node) {
  const { drag } = store;
  const state = drag && (!canMoveTo(drag.task, node) ? "no" : drag.over === node.name ? "over" : "yes");
  return { "data-node": node.name, "data-drop": state };
}

/** @returns {Child} The label that follows the pointer. */
export function dragLabel() {
  if (!store.drag) return undefined;
  const { task, at, over } = store.drag;
  return h(
    "div.drag-label",
    { style: positionOf(at) },
    h("code", {}, clip(shortCommand(task.entry.command), 24)),
    over !== undefined && over !== task.node && [icon("arrow"), h("bdi", {}, over)],
  );
}
