// SPDX-License-Identifier: Apache-2.0
// Says in a sentence why a process is where it is.
import { sentence } from "./format.js";

/** @type {Map<string, string>} A few words for each cause of a stay (docs/reference/json.md). */
const CAUSES = new Map([
  ["birth", "started here"],
  ["fork", "forked here"],
  ["request", "on request"],
  ["push", "to balance the load"],
  ["start", "placed at its start"],
  ["usher", "memory was short"],
  ["limit", "over a guest limit"],
  ["home", "to share memory"],
  ["return", "came home by itself"],
  ["recovery", "recovered from a checkpoint"],
  ["exec", "to run a new program"],
  ["guest", "arrived as a guest"],
]);

/** @param {Stay} stay @returns {string} */
export function causeOf(stay) {
  return stay.cause === "remote" ? `sent by ${stay.from}` : CAUSES.get(stay.cause) || "found here";
}

/**
 * @param {Stay} stay
 * @returns {string | undefined} What follows "because".
 */
function reasonForArrival(stay) {
  const { from, reason } = stay;
  switch (stay.cause) {
    case "fork":
      return "its parent forked it there";
    case "request":
      return `it was moved there from ${from} on request`;
    case "push":
      return `the scheduler expected it to finish sooner there than on ${from}`;
    case "start":
      return `the scheduler found more room there than on ${from} when it started`;
    case "usher":
      return `${from} was running out of memory`;
    case "limit":
      return `it exceeded a limit for guests on ${from}`;
    case "home":
      return "another process at home got access to its shared memory";
    case "return":
      return `it had to leave ${from}${reason ? `: ${reason}` : ""}`;
    case "recovery":
      return `it was lost on ${from}, and continued from its checkpoint`;
    case "exec":
      return "it executed a new program, which always starts at home";
    case "remote":
      return `${from} sent it there`;
    default:
      return undefined;
  }
}

/** @param {Task} task @param {Cluster} cluster @param {ProcessAnswer["why"]} why @returns {string} */
function reasonToStayHome(task, cluster, why = {}) {
  const { settings } = cluster.state;
  if (why.can_move === false && why.reason) {
    return why.reason === "it is another user's process" ? "it was started there" : `it cannot move: ${why.reason}`;
  }
  if (task.entry.locked) return "it is locked";
  if (settings.balance === false) return "it was started there, and this node moves nothing by itself";
  if (settings.stay || settings.lstay) return "this node is set to keep its processes";
  // The policy's paragraph has its verdict after the figures.
  const verdict = /It stays(?: for now)?: (.*?)\.(?: [A-Z]|$)/.exec(why.decision || "");
  if (!verdict) return "it was started there, and the scheduler has not moved it";
  return verdict[1].replace(/^that would/, "a move would");
}

/** @param {Task} task @param {Cluster} cluster @param {Stay[]} stays @param {ProcessAnswer["why"]} why */
export function whyItIsThere(task, cluster, stays, why) {
  if (task.transfer) return `It is on its way from ${task.transfer.from} to ${task.transfer.to}.`;
  if (!task.own) return `It runs here as a guest of ${task.home}, whose page tells why it was sent away.`;
  const current = stays.find((stay) => !stay.ended_ms && stay.node === task.node);
  const arrival = current && reasonForArrival(current);
  const place = task.node === task.home ? `at home on ${task.node}` : `on ${task.node}`;
  if (arrival)
    return sentence(`It runs ${place}${task.entry.locked ? ", where it is locked," : ""} because ${arrival}`);
  if (task.node !== task.home) return `It runs ${place}, where it was already when homed began to watch.`;
  return sentence(`It runs ${place} because ${reasonToStayHome(task, cluster, why)}`);
}
