// SPDX-License-Identifier: Apache-2.0
// Turns homed's answers into what the views show.

/** @param {string} home @param {number} pid @returns {string} */
export function taskKey(home, pid) {
  return `${pid}@${home}`;
}

/** @param {NodeEntry} entry @returns {NodeStatus} */
function statusOf(entry) {
  if (entry.state !== "up") return entry.state === "version mismatch" ? "incompatible" : "down";
  if (entry.quiet) return "quiet";
  return entry.accepts ? "up" : "blocked";
}

/** @param {NodeEntry} entry @returns {ClusterNode} */
function nodeOf(entry) {
  const status = statusOf(entry);
  const reports = status !== "down" && (entry.self || !entry.quiet);
  const { receive_bytes_per_s: received, transmit_bytes_per_s: sent } = entry;
  return {
    ...entry,
    status,
    reports,
    loadPerCpu: entry.cpus > 0 ? entry.runnable / entry.cpus : 0,
    memory: entry.total_bytes > 0 ? 1 - entry.free_bytes / entry.total_bytes : 0,
    traffic: reports && received !== undefined && sent !== undefined ? received + sent : undefined,
  };
}

/**
 * Gossip drops a silent node after some minutes, and then only its name is left.
 * @param {StateAnswer} state
 */
function nodesOf(state) {
  const forgotten = new Set(state.forgotten);
  const entries = state.nodes.filter((entry) => !forgotten.has(entry.name));
  const listed = new Set(entries.map((entry) => entry.name));
  const blank = { cpus: 0, speed: 0, runnable: 0, utilisation: 0, free_bytes: 0, total_bytes: 0, guests: 0, away: 0 };
  for (const lost of (state.lost || []).filter((each) => !listed.has(each.name))) {
    const silent = { state: "down", age_ms: state.now_ms - lost.silent_since_ms };
    entries.push({ ...blank, ...lost, ...silent, self: false, accepts: false, quiet: false });
  }
  return entries.map(nodeOf).sort((a, b) => a.id - b.id);
}

/** @param {StateAnswer} state @param {Cluster | undefined} previous @returns {Map<string, Task>} */
function tasksOf(state, previous) {
  const transfers = new Map(state.transfers.map((each) => [taskKey(each.home, each.pid), each]));
  const elapsed = previous ? state.now_ms - previous.state.now_ms : 0;
  /** @type {Map<string, Task>} */
  const tasks = new Map();
  for (const entry of [...state.processes, ...state.guests]) {
    const own = entry.home === undefined;
    const home = entry.home || state.node;
    const node = entry.node || state.node;
    const key = taskKey(home, entry.pid);
    const before = previous && previous.tasks.get(key);
    // CPU time comes in ticks, so a short interval says little. It also jumps with a move.
    let cpu = before && before.cpu;
    if (before && before.node === node && elapsed > 700 && entry.cpu_ms >= before.entry.cpu_ms) {
      const latest = Math.min((entry.cpu_ms - before.entry.cpu_ms) / elapsed, entry.threads);
      cpu = cpu === undefined ? latest : (cpu + latest) / 2;
    }
    const user = entry.uid === undefined ? "" : (own && state.users[entry.uid]) || `uid ${entry.uid}`;
    const memory = own && node !== home ? entry.guest_rss_bytes : entry.rss_bytes;
    tasks.set(key, { key, pid: entry.pid, home, node, own, user, entry, memory, cpu, transfer: transfers.get(key) });
  }
  return tasks;
}

/**
 * This node knows its own processes and guests exactly. The rest is gossip.
 * @param {string} self
 * @param {ClusterNode[]} nodes
 * @param {Map<string, Task>} tasks
 * @returns {Map<string, Edge>}
 */
function edgesOf(self, nodes, tasks) {
  /** @type {Map<string, Edge>} */
  const edges = new Map();
  /** @param {string} from @param {string} to @param {number} count */
  const add = (from, to, count) => {
    const key = JSON.stringify([from, to]);
    const edge = edges.get(key) || { from, to, count: 0 };
    edge.count += count;
    edges.set(key, edge);
  };
  for (const task of tasks.values()) if (task.node !== task.home) add(task.home, task.node, 1);
  const names = new Map(nodes.map((node) => [node.id, node.name]));
  for (const node of nodes.filter((each) => !each.self && each.status !== "down")) {
    for (const { id, guests } of node.guest_homes || []) {
      const home = names.get(id);
      if (home !== undefined && home !== self) add(home, node.name, guests);
    }
  }
  return edges;
}

/** @param {StateAnswer} state @param {Cluster | undefined} previous @returns {Cluster} */
export function clusterOf(state, previous) {
  const nodes = nodesOf(state);
  const tasks = tasksOf(state, previous);
  const byName = new Map(nodes.map((node) => [node.name, node]));
  return { state, nodes, byName, tasks, edges: edgesOf(state.node, nodes, tasks) };
}

/**
 * Returns the moves between two snapshots. Of other homes' processes only the numbers are known. A guest more has come
 * from the node that has one less of that home, or else from the home. A guest less alone may have ended.
 * @param {Cluster} before
 * @param {Cluster} now
 * @returns {Edge[]}
 */
export function movesBetween(before, now) {
  const seen = Math.max(0, ...before.state.stays.map((stay) => stay.id));
  const moves = now.state.stays
    .filter((stay) => stay.id > seen && stay.from)
    .map((stay) => ({ from: stay.from || "", to: stay.node, count: 1 }));
  /** @param {Cluster} first @param {Cluster} second @returns {Edge[]} */
  const larger = (first, second) =>
    [...first.edges]
      .filter(
        ([key, edge]) => edge.from !== now.state.node && edge.count > (second.edges.get(key) || { count: 0 }).count,
      )
      .map(([, edge]) => edge);
  const left = new Map(larger(before, now).map((edge) => [edge.from, edge.to]));
  return [...moves, ...larger(now, before).map((edge) => ({ ...edge, from: left.get(edge.from) || edge.from }))];
}

/**
 * Returns true if homed might carry out this move.
 * @param {Task} task
 * @param {ClusterNode} node
 */
export function canMoveTo(task, node) {
  if (node.name === task.node) return false;
  return node.name === task.home || node.status === "up" || node.status === "quiet";
}

/**
 * Orders the nodes by how much room they have.
 * @param {ClusterNode} a
 * @param {ClusterNode} b
 * @returns {number}
 */
export function byRoom(a, b) {
  /** @param {ClusterNode} node */
  const room = (node) => (node.status === "up" ? Math.round(4 * node.loadPerCpu) : Number.MAX_SAFE_INTEGER);
  return room(a) - room(b) || a.id - b.id;
}
