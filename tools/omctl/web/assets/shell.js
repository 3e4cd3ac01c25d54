// SPDX-License-Identifier: Apache-2.0
// The connection to one shell of `omctl web --terminal`.
import { call } from "./store.js";

const MOST_BYTES = 1500; // In hexadecimal, these fit into the body of a request.

/** @param {number} time In milliseconds. @returns {Promise<void>} */
const pause = (time) => new Promise((resolve) => setTimeout(resolve, time));

export class Shell {
  constructor() {
    this.id = "";
    /** @type {number[]} */
    this.unsent = [];
    this.isSending = false;
    this.sent = 0;
    this.size = { rows: 0, columns: 0 };
  }

  /** @param {string} action @param {object} more @returns {Promise<ShellAnswer>} */
  ask(action, more) {
    return /** @type {Promise<ShellAnswer>} */ (call("terminal", { action, id: this.id, ...more }));
  }

  /**
   * Starts the shell and shows its output. Returns the reason for its end.
   * @param {{rows: number, columns: number}} size
   * @param {(text: string) => void} show
   * @returns {Promise<string>}
   */
  async run(size, show) {
    let answer = await this.ask("open", size);
    if (!answer.ok) return answer.reason || "";
    this.id = answer.id;
    this.type("");
    const decoder = new TextDecoder();
    for (let received = 0; ; ) {
      answer = await this.ask("read", { received });
      if (answer.ok) {
        const bytes = Uint8Array.from(answer.data.match(/../g) || [], (digits) => parseInt(digits, 16));
        received += bytes.length;
        show(decoder.decode(bytes, { stream: true }));
      } else if (answer.code === "offline") await pause(1000);
      else return answer.reason || "";
    }
  }

  /**
   * Keys are sent in order. Their count lets the server ignore those that it has got before a failure.
   * @param {string} text
   */
  async type(text) {
    for (const byte of new TextEncoder().encode(text)) this.unsent.push(byte);
    if (this.isSending || !this.id) return;
    this.isSending = true;
    while (this.unsent.length > 0) {
      const digits = this.unsent.slice(0, MOST_BYTES).map((byte) => byte.toString(16).padStart(2, "0"));
      const answer = await this.ask("write", { data: digits.join(""), sent: this.sent });
      if (answer.ok) {
        this.sent += this.unsent.splice(0, answer.written).length;
        if (answer.written === 0) await pause(50);
      } else if (answer.code === "offline") await pause(1000);
      else this.unsent = [];
    }
    this.isSending = false;
  }

  /** @param {{rows: number, columns: number}} size */
  async resize(size) {
    this.size = size;
    while (this.size === size && (await this.ask("resize", size)).code === "offline") await pause(1000);
  }

  /** This works while the page is being closed. */
  hangUp() {
    const body = JSON.stringify({ action: "close", id: this.id });
    navigator.sendBeacon("api/terminal", new Blob([body], { type: "application/json" }));
  }
}
