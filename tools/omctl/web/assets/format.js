// SPDX-License-Identifier: Apache-2.0
// Numbers and times as people read them.

export const NONE = "\u2013";

/** @param {number} count @returns {string} */
export function whole(count) {
  return Math.round(count).toLocaleString("en-US");
}

/**
 * Keeps at most two decimals.
 * @param {number} value
 * @returns {string}
 */
export function decimal(value) {
  return value >= 100 ? whole(value) : String(Number(value.toFixed(value >= 10 ? 1 : 2)));
}

/** @param {number | undefined} share @returns {string} */
export function percent(share) {
  return share === undefined ? NONE : `${Math.round(share * 100)}%`;
}

/** @param {number | undefined} count @returns {string} */
export function bytes(count) {
  if (count === undefined) return NONE;
  const units = ["B", "KiB", "MiB", "GiB", "TiB", "PiB"];
  const power = Math.min(Math.floor(Math.log2(Math.max(count, 1)) / 10), units.length - 1);
  const value = count / 1024 ** power;
  return `${Number(value.toFixed(value < 10 && power > 0 ? 1 : 0))} ${units[power]}`;
}

/** @param {number | undefined} perSecond @returns {string} */
export function rate(perSecond) {
  return perSecond === undefined ? NONE : `${bytes(perSecond)}/s`;
}

/** @param {number | undefined} ms @returns {string} */
export function duration(ms) {
  if (ms === undefined) return NONE;
  if (ms < 1000) return `${Number(Math.max(ms, 0).toFixed(ms < 10 ? 1 : 0))} ms`;
  const seconds = Math.floor(ms / 1000);
  if (seconds < 10) return `${(ms / 1000).toFixed(1)} s`;
  if (seconds < 60) return `${seconds} s`;
  if (seconds < 3600) return `${Math.floor(seconds / 60)} min ${seconds % 60} s`;
  if (seconds < 172800) return `${Math.floor(seconds / 3600)} h ${Math.floor(seconds / 60) % 60} min`;
  return `${Math.floor(seconds / 86400)} days`;
}

/** @param {number} ms @returns {string} */
export function ago(ms) {
  if (ms < 2000) return "just now";
  if (ms < 60000) return `${Math.floor(ms / 1000)} s ago`;
  return ms < 3600000 ? `${Math.floor(ms / 60000)} min ago` : `${duration(ms)} ago`;
}

/**
 * @param {number} ms Since 1970.
 * @param {boolean} withSeconds
 * @returns {string}
 */
export function clock(ms, withSeconds = true) {
  return new Date(ms).toTimeString().slice(0, withSeconds ? 8 : 5);
}

/** @param {number} count @param {string} one @param {string} many @returns {string} */
export function plural(count, one, many = `${one}s`) {
  return `${decimal(count)} ${count === 1 ? one : many}`;
}

/** @param {string} text @param {number} length @returns {string} */
export function clip(text, length) {
  const characters = [...text];
  return characters.length > length ? `${characters.slice(0, length - 1).join("")}\u2026` : text;
}

/**
 * Returns a command line without the directory of its program.
 * @param {string} command
 * @returns {string}
 */
export function shortCommand(command) {
  return command === "-" ? "(not disclosed)" : command.replace(/^\/\S*\//, "");
}

/**
 * Makes a sentence of one of homed's reasons, which may begin with a node's name.
 * @param {string} text
 */
export function sentence(text) {
  return /[.!?]$/.test(text) ? text : `${text}.`;
}
