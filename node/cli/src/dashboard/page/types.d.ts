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
  /** Whether there are several cells, or an app has sites. */
  sited?: boolean;
  cells?: Record<string, CellInfo>;
  nodes: Record<NodeId, NodeInfo>;
  apps: Record<string, AppInfo>;
  /** Calls from one node to another, since the first one started. */
  calls: Record<NodeId, Record<NodeId, Calls>>;
}

export interface Verdict {
  level: "good" | "attention" | "unknown" | "bad";
  /** The health of the mesh, in one short sentence. */
  sentence: string;
  /** The machine failures that the apps survive. */
  survival?: string;
  /** Notes about which nothing needs to be done. */
  remarks?: string[];
  notices: Notice[];
  /** The number of further notices. */
  more?: number;
}

export interface Notice {
  text: string;
  app?: string;
  node?: NodeId;
}

export type State = "serving" | "failing" | "no-contact" | "starting" | "waiting" | "offline";

export interface CellInfo {
  /** The worst state of the apps in it. */
  state: State | "idle";
  attention?: boolean;
  /** The last contact, in milliseconds since 1970, if there is none now. */
  since?: number;
}

export interface Health {
  state: State;
  attention?: boolean;
  /** Whether any site serves. */
  serves?: boolean;
  /** A few words that follow the app's name. */
  summary: string;
  notes?: string[];
  /** By name; `-` has the parts that no site has a machine for. */
  sites: Record<string, SiteInfo>;
}

export interface SiteInfo {
  state: State;
  attention?: boolean;
  version?: string;
  /** The last contact, in milliseconds since 1970, if there is none now. */
  since?: number;
  /** Whether it has no machine. */
  vacant?: boolean;
  waiting?: number;
  parked?: number;
  notes?: string[];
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
  /** The stores whose home it is. */
  data?: string[];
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

/** A replicated store at one site, as `v1/stores` lists it. */
export interface ReplicatedStore {
  store: string;
  site?: { label: string; value: string };
  problem: string | null;
  replication: {
    mode: string;
    leader: NodeId | null;
    quorum: boolean;
    members: { node: NodeId; role: string; reachable: boolean; lag: number | null }[];
  };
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
