// SPDX-License-Identifier: Apache-2.0
// The frame around the views: navigation, theme, the state of the connection, dialogs and messages.
import { showDialog } from "./actions.js";
import { clusterView } from "./cluster.js";
import { h, measure, patch } from "./dom.js";
import { dragLabel } from "./drag.js";
import { ago, sentence } from "./format.js";
import { historyView } from "./history.js";
import { jobsView } from "./jobs.js";
import { processesView } from "./processes.js";
import { changed, dismiss, linkTo, onChange, pollForever, route, store } from "./store.js";
import { showTerminal, terminalView } from "./terminal.js";
import { empty, icon } from "./widgets.js";

/** @type {{name: string, title: string, draw: (cluster: Cluster, selected: string | undefined) => Child}[]} */
const VIEWS = [
  { name: "cluster", title: "Cluster", draw: clusterView },
  { name: "processes", title: "Processes", draw: processesView },
  { name: "jobs", title: "Jobs", draw: jobsView },
  { name: "history", title: "History", draw: historyView },
];
if ("Terminal" in window) VIEWS.push({ name: "terminal", title: "Terminal", draw: terminalView });

const root = /** @type {HTMLElement} */ (document.getElementById("app"));
const dialog = /** @type {HTMLDialogElement} */ (document.getElementById("dialog"));
const toasts = /** @type {HTMLElement} */ (document.getElementById("toasts"));
const prefersDark = matchMedia("(prefers-color-scheme: dark)");

/**
 * Reads the user's choice of theme, or stores it. A browser may forbid both.
 * @param {string} [choice]
 */
function storedTheme(choice) {
  try {
    if (choice) localStorage.setItem("theme", choice);
    return localStorage.getItem("theme") || undefined;
  } catch {
    return choice;
  }
}

let theme = storedTheme();

function toggleTheme() {
  const isDark = theme ? theme === "dark" : prefersDark.matches;
  theme = storedTheme(isDark ? "light" : "dark");
  changed();
}

/** @param {Answer} failure @returns {string} */
function trouble(failure) {
  if (failure.code === "forbidden")
    return "This link is no longer valid. Open the one that omctl web has printed last.";
  const what = failure.code === "offline" ? "The connection to omctl web is lost." : sentence(failure.reason || "");
  return `${what} This page keeps trying.`;
}

/** @param {string} current @returns {VNode} */
function header(current) {
  const { cluster, failure } = store;
  const user = cluster && cluster.state.users[cluster.state.uid];
  const [state, text] = failure ? ["lost", "Disconnected"] : cluster ? ["live", "Live"] : ["", "Connecting"];
  return h(
    "header.top",
    {},
    h("a.brand", { href: linkTo("cluster") }, h("img", { src: "icon.svg", alt: "", width: 24, height: 24 }), "omig"),
    h(
      "nav",
      {},
      VIEWS.map((view) =>
        h("a", { href: linkTo(view.name), "aria-current": view.name === current && "page" }, view.title),
      ),
    ),
    h("span.identity", {}, cluster && [h("bdi", {}, user), " on ", h("bdi", {}, cluster.state.node)]),
    h("span.connection", { class: state }, text),
    h("button.icon-button", { "aria-label": "Switch between light and dark", onclick: toggleTheme }, icon("theme")),
  );
}

/** @param {typeof VIEWS[number]} view @param {string | undefined} selected @returns {VNode} */
function main(view, selected) {
  const { cluster, failure } = store;
  if (!cluster) {
    return h(
      "main",
      {},
      failure
        ? h("div.card", { role: "alert" }, empty("The cluster cannot be shown", trouble(failure)))
        : h("p.muted", {}, "Loading\u2026"),
    );
  }
  return h(
    "main",
    {},
    failure &&
      h(
        "p.banner",
        { role: "alert" },
        icon("warning"),
        h(
          "span",
          {},
          trouble(failure),
          h("span", { "aria-hidden": "true" }, ` Last update: ${ago(Date.now() - store.updatedAt)}.`),
        ),
      ),
    h("div.view", { key: view.name, class: failure && "stale" }, view.draw(cluster, selected)),
  );
}

function draw() {
  const { view: name, selected } = route();
  const view = VIEWS.find((each) => each.name === name) || VIEWS[0];
  document.title = store.cluster ? `${view.title} \u00b7 omig on ${store.cluster.state.node}` : "omig";
  if (theme) document.documentElement.setAttribute("data-theme", theme);
  document.body.classList.toggle("dragging", store.drag !== undefined);
  const drawPage = () => patch(root, header(view.name), main(view, selected), dragLabel());
  drawPage();
  if (measure()) drawPage();
  showTerminal(view.name === "terminal");
  // A dialog gives the focus back when it closes, so it must close before its contents go.
  if (!store.dialog && dialog.open) dialog.close();
  patch(dialog, store.dialog && store.dialog());
  if (store.dialog && !dialog.open) dialog.showModal();
  patch(
    toasts,
    store.toasts.map((toast) =>
      h(
        "div.toast",
        { key: toast.id, class: toast.kind },
        h("span", {}, toast.text),
        h("button.icon-button", { "aria-label": "Dismiss", onclick: () => dismiss(toast.id) }, icon("close")),
      ),
    ),
  );
}

/** In a narrow window the panel of a selection is not beside the list, and may be out of sight. */
function onNavigation() {
  draw();
  const panel = route().selected !== undefined && document.querySelector(".process-panel header, .node-panel header");
  if (panel) panel.scrollIntoView({ block: "nearest" });
}

onChange(draw);
dialog.addEventListener("cancel", () => showDialog(undefined));
window.addEventListener("hashchange", onNavigation);
window.addEventListener("resize", changed);
draw();
pollForever();
