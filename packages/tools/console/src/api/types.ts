/** The JSON responses of a replica that the web console reads. docs/reference/HTTP.md describes them in full. */

/** A replica that belongs to the cluster. A witness votes, but stores no keys. */
export interface Member {
  readonly id: number;
  readonly address: string;
  readonly role: 'voter' | 'learner' | 'witness';
  readonly connected: boolean;
}

/** `GET /v1/status`. Without a token, only the first four fields are present. */
export interface ReplicaStatus {
  readonly id: number;
  readonly role: string;
  readonly ready: boolean;
  /** The id of the leader, or 0 if none is known. */
  readonly leader: number;
  readonly reason?: string;
  readonly clusterId?: string;
  readonly address?: string;
  readonly ballot?: string;
  /** The log slot through which all values are known to be chosen (the commit index, in Raft's terms). */
  readonly chosenThrough?: number;
  /** The last log slot that was applied to the state machine. */
  readonly appliedThrough?: number;
  readonly revision?: number;
  /** The Paxos roles of this replica that were killed by fault injection. */
  readonly down?: readonly string[];
  readonly members?: readonly Member[];
  /** True if authentication is enabled. */
  readonly needsToken?: boolean;
  /** True for a local test cluster, into which the console may inject faults. */
  readonly local?: boolean;
  readonly version?: string;
  readonly uptimeMs?: number;
  /** The number of open watches. */
  readonly watches?: number;
  /** The cluster version. */
  readonly level?: number;
  /** The highest cluster version that this replica supports. */
  readonly ownLevel?: number;
  /** True if this replica was started with --hold-upgrade. */
  readonly holdsUpgrade?: boolean;
  /** This replica's site, or empty if it has none. */
  readonly site?: string;
  /** The sites at which the leader should be, best first. */
  readonly preferredSites?: readonly string[];
  /** Absent if no member has a site. */
  readonly layout?: SiteLayout;
  readonly tls?: { readonly certExpires: string; readonly caExpires: string; readonly problem: string };
}

/** Durations in ms, by site name. Sites without a recent measurement are left out. */
export type MsBySite = Readonly<Record<string, number>>;

export interface Site {
  readonly name: string;
  readonly members: readonly number[];
  /** How many of the members vote, including witnesses. */
  readonly voters: number;
  /** True if the voters at the other sites form a quorum, provided that they are all running. */
  readonly survivesLoss: boolean;
  readonly roundTripMs: MsBySite;
}

/** How the members are distributed over sites, and what follows from that. */
export interface SiteLayout {
  /** Sorted by name. */
  readonly sites: readonly Site[];
  /** For each site that could have the leader: the latency of a put, by the site of the client. */
  readonly predictions: readonly { readonly leaderSite: string; readonly putMs: MsBySite }[];
  /** The leader site with the lowest mean latency. Empty if there is no prediction. */
  readonly bestLeaderSite: string;
}

export interface ReplicaLoad {
  /** CPU usage, as a fraction of one core. */
  readonly cpu: number;
  readonly residentBytes: number;
  readonly diskFreeBytes: number;
  readonly dataBytes: number;
  readonly requestsPerSecond: number;
  /** The mean duration of recent log writes, or 0 if there were none. */
  readonly syncMs: number;
}

export interface Leadership {
  readonly leader: number;
  /** When the leader was elected, in ms since the epoch. */
  readonly since: number;
  /** Why the leader campaigned. Only the leader itself reports this. */
  readonly why: string;
}

/** The latest report about one replica: a server-sent event of type `replica` in the stream `GET /v1/live`. */
export interface ReplicaEvent {
  readonly id: number;
  /** True if the replica has stopped reporting to its peers. */
  readonly silent: boolean;
  readonly status: ReplicaStatus | null;
  readonly load: ReplicaLoad | null;
  readonly leadership?: Leadership | null;
}

/** `GET /v1/auth`: whether authentication is enabled, and the name and permissions of the caller's token. */
export interface AuthInfo {
  readonly enabled: boolean;
  readonly name?: string;
  readonly admin?: boolean;
  readonly grants?: readonly Grant[];
  /** Permissions on key ranges that are not prefixes. */
  readonly ranges?: readonly RangeFields[];
}

/**
 * A permission on a key range. The fields `from` and `to` are not declared here because, like all keys, they may be
 * base64. Read them with `readBytesField()`.
 */
export interface RangeFields {
  readonly access: 'read' | 'write' | 'write-only' | 'erase';
}

/** A permission on all keys with a prefix. */
export interface Grant {
  readonly access: 'read' | 'write';
  readonly prefix?: string;
  readonly prefixBase64?: string;
}
