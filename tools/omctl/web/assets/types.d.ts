// SPDX-License-Identifier: Apache-2.0
// The types of the page's scripts. Those that come from homed are described in docs/reference/json.md.

interface VNode {
  tag: string;
  props: Props;
  children: VNode[];
  text?: string;
}
type Props = Record<string, unknown>;
type Child = VNode | string | number | false | null | undefined | Child[];

interface Answer {
  ok: boolean;
  reason?: string;
  code?: string;
}

interface NodeEntry {
  id: number;
  name: string;
  endpoint: string;
  self: boolean;
  state: string;
  age_ms: number;
  cpus: number;
  speed: number;
  runnable: number;
  utilisation: number;
  free_bytes: number;
  total_bytes: number;
  receive_bytes_per_s?: number;
  transmit_bytes_per_s?: number;
  guests: number;
  away: number;
  guest_homes?: { id: number; guests: number }[];
  accepts: boolean;
  quiet: boolean;
  remote_admin?: boolean;
  rtt_ms?: number;
}

interface ProcessEntry {
  pid: number;
  home?: string;
  node?: string;
  uid?: number;
  command: string;
  state?: string;
  threads: number;
  cpu_ms: number;
  moves?: number;
  locked: boolean;
  rss_bytes: number;
  guest_rss_bytes?: number;
  calls?: number;
  calls_local?: number;
  home_wait_ms?: number;
  since_ms?: number;
}

interface Transfer {
  pid: number;
  home: string;
  from: string;
  to: string;
  elapsed_ms: number;
  total_bytes?: number;
  done_bytes?: number;
}

interface Stay {
  id: number;
  home: string;
  pid: number;
  start_ticks: number;
  command: string;
  node: string;
  from?: string;
  cause: string;
  reason?: string;
  freeze_ms?: number;
  began_ms: number;
  ended_ms?: number;
  lost?: boolean;
}

interface StateAnswer extends Answer {
  node: string;
  now_ms: number;
  uid: number;
  users: Record<string, string>;
  administrator: boolean;
  settings: { block?: boolean; stay?: boolean; lstay?: boolean; balance?: boolean };
  nodes: NodeEntry[];
  lost?: { id: number; name: string; endpoint: string; silent_since_ms: number }[];
  forgotten?: string[];
  problems: { endpoint: string; problem: string }[];
  processes: ProcessEntry[];
  guests: ProcessEntry[];
  transfers: Transfer[];
  stays: Stay[];
}

interface ProcessAnswer extends Answer {
  stays?: Stay[];
  why?: { can_move?: boolean; reason?: string; decision?: string; last_refusal?: string };
}

interface HistoryAnswer extends Answer {
  now_s: number;
  step_s: number;
  span_s: number;
  nodes: { id: number; points: number[][] }[];
}

interface TimelineAnswer extends Answer {
  now_ms: number;
  stays: Stay[];
}

type NodeStatus = "up" | "blocked" | "quiet" | "incompatible" | "down";

interface ClusterNode extends NodeEntry {
  status: NodeStatus;
  /** It is up and tells its figures. */
  reports: boolean;
  loadPerCpu: number;
  memory: number;
  traffic: number | undefined;
}

/** One of this node's own processes, or a guest here. */
interface Task {
  key: string;
  pid: number;
  home: string;
  node: string;
  own: boolean;
  user: string;
  entry: ProcessEntry;
  /** Of the program where it runs; absent if the visited node has not answered. */
  memory: number | undefined;
  /** CPUs used since the previous snapshot. */
  cpu: number | undefined;
  transfer: Transfer | undefined;
}

interface Edge {
  from: string;
  to: string;
  count: number;
}

interface Cluster {
  state: StateAnswer;
  nodes: ClusterNode[];
  byName: Map<string, ClusterNode>;
  tasks: Map<string, Task>;
  /** From homes to the nodes that have their guests. */
  edges: Map<string, Edge>;
}

interface Sorting {
  column: string;
  descending: boolean;
}

interface Column<T> {
  title: string;
  /** A class for the cells: "number" aligns right, and "wide" and "medium" hide the column in a narrow table. */
  style?: string;
  value: (row: T) => string | number | undefined;
  cell: (row: T) => Child;
}

interface Usage {
  uid: number;
  user: string;
  cpu_ms: number;
  nodes: { node: string; cpu_ms: number }[];
  moves: number;
}

interface UserUsage extends Usage {
  jobs: number;
}

interface Job extends Usage {
  id: number;
  command: string;
  state: "running" | "ended";
  processes: number;
  partial: boolean;
  began_ms: number;
  elapsed_ms: number;
  cpus: number;
  held_back?: string;
}

interface JobsAnswer extends Answer {
  jobs: Job[];
  users: UserUsage[];
  incomplete?: string[];
}

interface Point {
  x: number;
  y: number;
}

interface ChartSeries {
  name: string;
  colour: string;
  /** Pairs of a time in seconds and a value. */
  points: number[][];
}

interface Chart {
  title: string;
  series: ChartSeries[];
  from: number;
  to: number;
  step: number;
  /** The axis goes at least this high. */
  least: number;
  binary?: boolean;
  format: (value: number) => string;
}

/** Each action has one of these. */
interface ShellAnswer extends Answer {
  id: string;
  data: string;
  written: number;
}

/** What the page uses of xterm.js. Version 3 has on(), and later ones have onData(). */
interface Xterm {
  rows: number;
  cols: number;
  open(parent: HTMLElement): void;
  write(text: string): void;
  resize(columns: number, rows: number): void;
  reset(): void;
  focus(): void;
  on(event: "data", listener: (text: string) => void): void;
  onData?(listener: (text: string) => void): void;
}

interface Window {
  Terminal: new (options: object) => Xterm;
}
