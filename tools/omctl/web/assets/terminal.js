// SPDX-License-Identifier: Apache-2.0
// The terminal view. xterm.js owns its element, which therefore stands outside the tree that patch() maintains.
import { h } from "./dom.js";
import { sentence } from "./format.js";
import { Shell } from "./shell.js";
import { changed } from "./store.js";

const frame = /** @type {HTMLElement} */ (document.getElementById("terminal-frame"));

/** @type {Xterm | undefined} */
export let terminal;
/** @type {Shell | undefined} */
let shell;
let whyEnded = "";

/** Gives the terminal as many cells as its frame has room for, beside a scroll bar. */
function fit() {
  const screen = frame.querySelector(".xterm-screen");
  if (!terminal || !screen || !screen.clientWidth) return;
  const [width, height] = [screen.clientWidth / terminal.cols, screen.clientHeight / terminal.rows];
  const columns = Math.max(2, Math.floor((frame.clientWidth - 20) / width));
  const rows = Math.max(2, Math.floor(frame.clientHeight / height));
  terminal.resize(columns, rows);
  if (shell) shell.resize({ rows, columns });
}

/** @returns {Xterm} */
function openTerminal() {
  const made = new window.Terminal({ fontFamily: "monospace", fontSize: 14, scrollback: 5000 });
  made.open(frame);
  /** @param {string} text */
  const type = (text) => shell && shell.type(text);
  if (made.onData) made.onData(type);
  else made.on("data", type);
  return made;
}

/** @param {string} reason */
function onShellEnd(reason) {
  whyEnded = reason;
  shell = undefined;
  changed();
}

function runShell() {
  whyEnded = "";
  changed();
  const screen = (terminal = terminal || openTerminal());
  screen.reset();
  fit();
  screen.focus();
  shell = new Shell();
  shell.run({ rows: screen.rows, columns: screen.cols }, (text) => screen.write(text)).then(onShellEnd);
}

/**
 * The first shell starts when the view is first shown, and goes on behind the other views.
 * @param {boolean} isShown
 */
export function showTerminal(isShown) {
  if (frame.hidden !== isShown) return;
  frame.hidden = !isShown;
  if (terminal) fit();
  else runShell();
  if (terminal && isShown) terminal.focus();
}

/** @returns {Child} */
export function terminalView() {
  if (!whyEnded) return h("p.muted", {}, "Programs that you start here can move. Closing the page ends the shell.");
  return h(
    "p",
    { role: "status" },
    sentence(whyEnded),
    " ",
    h("button.button", { onclick: runShell }, "Start a new shell"),
  );
}

window.addEventListener("resize", fit);
window.addEventListener("beforeunload", (event) => shell && event.preventDefault());
window.addEventListener("pagehide", () => shell && shell.hangUp());
