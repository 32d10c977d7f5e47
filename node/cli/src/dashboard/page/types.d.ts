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
  nodes: Record<NodeId, NodeInfo>;
  apps: Record<string, AppInfo>;
  /** Calls from one node to another, since the first one started. */
  calls: Record<NodeId, Record<NodeId, Calls>>;
}

export interface Verdict {
  level: "good" | "attention" | "bad";
  /** The health of the mesh, in a sentence or two. */
  sentence: string;
  notices: Notice[];
  /** The number of further notices. */
  more?: number;
}

export interface Notice {
  text: string;
  app?: string;
  node?: NodeId;
}

export interface NodeInfo {
  name: string;
  cell: string;
  /** Its reachability from the responding node. */
  seen: Seen;
  /** The node that relays calls to it. */
  via?: NodeId;
  /** Whether it replicates between cells. */
  bridge?: boolean;
  labels?: string;
  version?: string;
  http?: string;
  address?: string;
  rtt?: string;
  memory?: string;
  busy?: number;
  /** The expiry of its certificate, in milliseconds since 1970. */
  until?: number;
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
  | "left";

export interface Calls {
  total: number;
  failed?: number;
  /** Recent calls per second. */
  rate?: number;
}

export interface AppInfo {
  components: Record<string, ComponentInfo>;
  providers?: Record<string, ProviderInfo>;
  timers?: Record<string, TimerInfo>;
  /** The state of its update, unless that is complete. */
  update?: string;
  /** Its URLs on the responding node. */
  urls?: string[];
  /** Its other routes. */
  routes?: string[];
}

export interface ComponentInfo {
  wanted: number;
  running: NodeId[];
  /** The reason why it has too few replicas. */
  why?: string;
  /** The nodes that should run it and can't, and why. */
  failing?: Record<NodeId, string>;
  on?: string;
  digest: string;
  publisher: string;
  /** Missing where no node has reported them. */
  calls?: number;
  failed?: number;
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
  on?: string;
  failing?: Record<NodeId, string>;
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
}

/** A response that may be pending. */
export interface Answer {
  value?: any;
  error?: string;
}

/** A view: its heading is its first child. */
export type View = (context: Context) => (Node | null)[];
