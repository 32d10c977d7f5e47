// The data that the dashboard receives, as `summary.rs` writes it. Only the type checker reads this file.

export type NodeId = string;

/** The whole mesh, as one node sees it. */
export interface Summary {
  mesh: string;
  /** The responding node. */
  here: NodeId;
  verdict: Verdict;
  /** The flags with which `wattle` reaches the same node. */
  flags: string[];
  /** The reason why the summary is outdated. */
  stale?: string;
  /** The present problems and those that have ended recently, by id. */
  problems: Record<string, Problem>;
  upgrade?: Rollout;
  /** By key: the id of a cell, or else `LABEL=VALUE`. */
  sites: Record<string, SiteInfo>;
  nodes: Record<NodeId, NodeInfo>;
  apps: Record<string, AppInfo>;
  /** Calls from one node to another, since the first one started. */
  calls: Record<NodeId, Record<NodeId, Calls>>;
}

export interface Verdict {
  level: "good" | "silenced" | "attention" | "unknown" | "bad";
  /** The health of the mesh, in one short sentence. */
  sentence: string;
  /** The machine failures that the apps survive. */
  survival?: string;
  /** Notes about which nothing needs to be done. */
  remarks?: string[];
}

/** Times are in milliseconds since 1970, here and below. */
export interface Problem {
  kind: string;
  critical?: boolean;
  /** Whether it is the last news of a failure at a site that can't be asked now. */
  last_news?: boolean;
  /** The key of a site. */
  site?: string;
  app?: string;
  node?: NodeId;
  affects: string[];
  text: string;
  advice: string;
  start?: number;
  end?: number;
  silenced_until?: number;
}

/** An update of an app, or an upgrade of Wattle. */
export interface Rollout {
  state: string;
  /** The release of an upgrade, and the time of its declaration. */
  release?: string;
  declared?: number;
  /** What is counted, and what the keys of `steps` are. */
  unit: "site" | "node";
  done: number;
  total: number;
  /** The keys of the sites that go first. */
  pilots?: string[];
  window?: string;
  notes?: string[];
  /** The node's description, which may contain errors. */
  detail?: string;
  steps: Record<string, Step>;
}

export interface Step {
  state: string;
  why?: string;
  /** Whether `state` is only the last known one. */
  away?: boolean;
  /** The time at which its window opens. */
  opens?: number;
  earlier_values?: string[];
}

export type State = "serving" | "failing" | "no-contact" | "starting" | "waiting" | "offline";

export interface SiteInfo {
  name: string;
  /** `connected`, `lost`, `offline` or `unexpected`. */
  contact: string;
  /** The worst that the node reports about it; `health.js` has the words. */
  state: string;
  /** The last contact or bundle, if there is no contact now. */
  since?: number;
  machines: NodeId[];
}

/** A site as `v1/sites` lists it. */
export interface RosterSite {
  id: string;
  name: string;
  state: string;
  values?: Record<string, string>;
  members: unknown[];
}

export interface Note {
  text: string;
  error?: string;
}

export interface Health {
  state: State;
  attention?: boolean;
  /** Whether any site serves. */
  serves?: boolean;
  /** A few words that follow the app's name. */
  summary: string;
  notes?: Note[];
  /** By key; `-` has the parts that no site has a machine for. */
  sites: Record<string, AppAtSite>;
}

export interface AppAtSite {
  state: State;
  attention?: boolean;
  version?: string;
  waiting: number;
  parked: number;
  notes?: Note[];
}

export interface NodeInfo {
  name: string;
  /** The key of its site. */
  cell: string;
  /** Its reachability from the responding node. */
  seen: Seen;
  /** The node that relays calls to it. */
  via?: NodeId;
  /** Whether it replicates between cells. */
  bridge?: boolean;
  labels?: string;
  /** The stores whose home it is. */
  data?: string[];
  version?: string;
  http?: string;
  address?: string;
  rtt?: string;
  memory?: string;
  busy?: number;
  disk?: "ok" | "low" | "full";
  /** The expiry of its certificate, and whether it should have been renewed. */
  until?: number;
  late?: boolean;
  /** Its view of the nodes that it does not reach directly. */
  sees?: Record<NodeId, Seen>;
}

export type Seen =
  | "here"
  | "direct"
  | "relayed"
  | "one-way"
  | "heard-of"
  | "suspect"
  | "unreachable"
  | "offline"
  | "left";

export interface Calls {
  total: number;
  failed?: number;
  /** Recent calls per second. */
  rate?: number;
}

export interface AppInfo {
  /** Nodes before version 0.3 don't report it. */
  health?: Health;
  components: Record<string, ComponentInfo>;
  providers?: Record<string, ProviderInfo>;
  timers?: Record<string, TimerInfo>;
  /** Its update, unless that is complete. */
  update?: Rollout;
  /** Its URLs on the responding node. */
  urls?: string[];
  /** Its other routes. */
  routes?: string[];
}

export interface ComponentInfo {
  wanted: number;
  running: NodeId[];
  /** Whether it only ran at sites without contact. */
  silent?: boolean;
  /** The reason why it has too few replicas. */
  why?: string;
  /** The nodes that should run it and can't, and why. */
  failing?: Record<NodeId, string>;
  on?: string;
  per?: string;
  digest: string;
  publisher: string;
  /** Missing where no node has reported them. */
  calls?: number;
  failed?: number;
  /** Whether those sums lack a node that runs it. */
  partial?: boolean;
  last?: Failure;
}

export interface Failure {
  /** In milliseconds since 1970. */
  at: number;
  node: NodeId;
  why: string;
}

export interface ProviderInfo {
  contract: string;
  home?: NodeId;
  replicated?: boolean;
  per?: string;
  on?: string;
  failing?: Record<NodeId, string>;
}

/** A store at one site, as `v1/stores` and `site/stores` list it. */
export interface Store {
  store: string;
  homes: NodeId[];
  problem: string | null;
  replication?: {
    quorum: boolean;
    members: { node: NodeId; role: string; reachable: boolean; lag: number | null }[];
  };
  history?: {
    rows: { node: NodeId; periods: { from_ms: number; to_ms: number }[]; verified_ms: number | null; problem: string | null }[];
    failed: Record<NodeId, string>;
  } | null;
}

/** The response to `site/machines`, which has only those that answer. */
export type SiteMachines = Record<NodeId, { disk_left_bytes: number | null; memory_bytes: number }>;

/** The response to `site/messages`. */
export interface SiteMessages {
  nodes: Record<NodeId, { groups: Queue[] }>;
  unanswered: { node: NodeId; why: string }[];
  /** The number of nodes at other sites that were not asked. */
  spared: number;
}

export interface Queue {
  group: string;
  site?: string;
  waiting: number;
  parked: number;
  oldest_millis: number | null;
  problem: string | null;
}

/** A version of an app, as `v1/history` lists it. */
export interface Version {
  number: number;
  is_current: boolean;
  at_millis: number;
  by: string;
}

export interface TimerInfo {
  component: string;
  schedule: string;
  next?: number;
  last?: string;
  why?: string;
}

/** A line that a component has logged. */
export interface LogLine {
  node?: NodeId;
  at: number;
  level: string;
  component: string;
  context: string;
  message: string;
}

/** An entry of the audit log. */
export interface AuditEntry {
  n: number;
  at: number;
  what: string;
  [detail: string]: unknown;
}

/** A location in the dashboard: the URL fragment. */
export interface Place {
  /** The first word of the path; the others are names. */
  view: string;
  names: string[];
  query: URLSearchParams;
}

/** The input of a view. */
export interface Context {
  summary: Summary;
  place: Place;
  /** The node's response to this query; refreshed every `seconds`, if given. */
  ask(path: string, seconds?: number): Answer;
  /** The available width, in pixels. */
  width: number;
  /** Whether the summary is outdated, because the node or `wattle ui` does not respond. */
  isStale: boolean;
}

/** A response that may be pending. */
export interface Answer {
  value?: any;
  error?: string;
}

/** A view: its heading is its first child. */
export type View = (context: Context) => (Node | null)[];
