// SPDX-License-Identifier: Apache-2.0
// The view of this node's running and recent jobs, and of the CPU time of its users.
import { h } from "./dom.js";
import { clock, decimal, duration, sentence, shortCommand, whole } from "./format.js";
import { go, query } from "./store.js";
import { Table, card, colourOf, empty, facts, icon, matches, meter, nodeName, search } from "./widgets.js";

const latest = query("jobs", 1500);
/** @type {Table<Job>} */
const jobTable = new Table("Job", 15);
jobTable.sorting.descending = true;
/** @type {Table<UserUsage>} */
const userTable = new Table("CPU time", 15);
userTable.sorting.descending = true;
let filter = "";

/**
 * A bar with a part for each node, in that node's colour.
 * @param {Cluster} cluster
 * @param {Usage} usage
 * @returns {VNode}
 */
function shares(cluster, usage) {
  const nodes = [...usage.nodes].sort((a, b) => a.node.localeCompare(b.node));
  const label = nodes.map((each) => `${each.node} ${duration(each.cpu_ms)}`).join(", ");
  const parts = nodes.map((each) => {
    const width = `${(100 * each.cpu_ms) / Math.max(usage.cpu_ms, 1)}%`;
    return h("i", { style: { width, background: colourOf(cluster.byName.get(each.node)) } });
  });
  return h("span.shares", { title: label, role: "img", "aria-label": label }, parts);
}

/** @param {Cluster} cluster @returns {Column<Usage>[]} */
function usageColumns(cluster) {
  return [
    { title: "CPU time", style: "number", value: (row) => row.cpu_ms, cell: (row) => duration(row.cpu_ms) },
    { title: "By node", style: "medium", value: (row) => row.nodes.length, cell: (row) => shares(cluster, row) },
    { title: "Moves", style: "number wide", value: (row) => row.moves, cell: (row) => whole(row.moves) },
  ];
}

/** @param {Cluster} cluster @returns {Column<Job>[]} */
function jobColumns(cluster) {
  /** @param {Job} job */
  const command = (job) => h("span.command", { title: job.command }, h("code", {}, shortCommand(job.command)));
  /** @param {Job} job */
  const state = (job) => (job.state === "running" ? h("span.badge.up", {}, "Running") : h("span.muted", {}, "Ended"));
  return [
    { title: "Job", value: (job) => job.id, cell: (job) => job.id },
    { title: "Command", style: "fill", value: (job) => shortCommand(job.command), cell: command },
    { title: "User", style: "wide", value: (job) => job.user, cell: (job) => job.user },
    { title: "State", value: (job) => job.state, cell: state },
    { title: "Elapsed", style: "number wide", value: (job) => job.elapsed_ms, cell: (job) => duration(job.elapsed_ms) },
    { title: "CPUs", style: "number medium", value: (job) => job.cpus, cell: (job) => job.cpus.toFixed(2) },
    ...usageColumns(cluster),
  ];
}

/** @param {Cluster} cluster @param {Job} job @returns {Child} */
function account(cluster, job) {
  return [
    h("code.command-line", {}, job.command),
    facts([
      ["User", job.user],
      ["Started", clock(job.began_ms)],
      ["Elapsed", duration(job.elapsed_ms)],
      ["Processes", job.processes > 0 && whole(job.processes)],
      ["CPU time", duration(job.cpu_ms)],
      ["CPUs", decimal(job.cpus)],
      ["Moves", whole(job.moves)],
    ]),
    h("h3", {}, "CPU time by node"),
    h(
      "dl.facts",
      {},
      job.nodes.map((each) => [
        h("dt", {}, nodeName(cluster, each.node)),
        h("dd", {}, meter(each.cpu_ms / job.cpu_ms, duration(each.cpu_ms))),
      ]),
    ),
    job.partial && h("p.muted", {}, "It is older than homed, so time on other nodes may be missing."),
    job.held_back !== undefined &&
      h("p.why", {}, sentence(job.held_back ? `Held back: ${job.held_back}` : "Nothing was seen to hold it back")),
  ];
}

/** @param {Cluster} cluster @param {Job | undefined} job @returns {VNode} */
function jobPanel(cluster, job) {
  const close = h("button.icon-button", { "aria-label": "Close", onclick: () => go("jobs") }, icon("close"));
  return h(
    "section.card.process-panel",
    { "aria-label": "Selected job" },
    h("header", {}, h("h2", {}, job ? `Job ${job.id}` : "Job"), close),
    job ? h("div.body", {}, account(cluster, job)) : empty("This job is not known", "homed keeps only recent jobs."),
  );
}

/** @param {Cluster} cluster @param {Job[]} jobs @param {string | undefined} selected @returns {Child} */
function jobList(cluster, jobs, selected) {
  if (jobs.length === 0)
    return empty("No job has run here yet", "Start one with ", h("code", {}, "omctl run -- COMMAND"), ".");
  const found = jobs.filter((job) => matches(filter, job.command, job.user, job.state));
  if (found.length === 0) return empty("No job matches", "Try a part of a command, a user or a state.");
  return jobTable.view("jobs", jobColumns(cluster), found, (job) => ({
    key: job.id,
    "aria-current": String(job.id) === selected && "true",
    onclick: () => go("jobs", String(job.id)),
  }));
}

/** @param {Cluster} cluster @param {UserUsage[]} users @returns {Child} */
function userList(cluster, users) {
  /** @type {Column<UserUsage>[]} */
  const columns = [
    { title: "User", style: "fill", value: (row) => row.user, cell: (row) => row.user },
    { title: "Jobs", style: "number", value: (row) => row.jobs, cell: (row) => whole(row.jobs) },
    ...usageColumns(cluster),
  ];
  return userTable.view("users", columns, users, (row) => ({ key: row.uid }));
}

/** @param {Cluster} cluster @param {string | undefined} selected @returns {Child} */
export function jobsView(cluster, selected) {
  const answer = /** @type {JobsAnswer | undefined} */ (latest({}));
  if (!answer) return h("p.muted", {}, "Loading\u2026");
  if (!answer.ok) return h("div.card", {}, empty("The jobs are not available", answer.reason));
  const tools = search("Filter jobs", filter, (text) => (filter = text));
  const chosen = answer.jobs.find((job) => String(job.id) === selected);
  const silent = answer.incomplete ?? [];
  const warning = `Recent CPU time on ${silent.join(", ")} may be missing, because no answer has come from there.`;
  return [
    silent.length > 0 && h("p.banner.notice", {}, icon("warning"), h("span", {}, warning)),
    h(
      "div",
      { class: selected !== undefined && "split with-panel" },
      card("Jobs", tools, jobList(cluster, answer.jobs, selected)),
      selected !== undefined && jobPanel(cluster, chosen),
    ),
    answer.users.length > 0 &&
      card("CPU time by user", h("span.muted", {}, "since homed started"), userList(cluster, answer.users)),
  ];
}
