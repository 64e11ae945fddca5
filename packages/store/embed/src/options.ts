/**
 * The options of startReplica(), which runs a kvd replica as a child process of the calling program. All except `log`
 * and `shared` are also options of the `kvd` command. This file only declares and documents them; @kvd/daemon validates and parses
 * them.
 */

/** Addresses by replica id, or the same as a string: `1=10.0.0.1:15000,2=10.0.0.2:15000`. */
type ByReplica = Readonly<Record<number, string>> | string;
/** Several values, as an array or as one comma-separated string. */
type List = readonly string[] | string;

/** The options of `kvd`. See docs/reference/OPTIONS.md for details. */
export interface KvdSettings {
  /** The data directory. It is created if it does not exist. Only one replica can use it at a time. */
  readonly data: string;
  /**
   * The replica id, unique in the cluster. Default: the id stored in the data directory, or 1 for a standalone replica.
   */
  readonly id?: number;
  /**
   * The initial members that bootstrap a cluster together: `{ 1: '10.0.0.1:15000', 2: … }`. The address of a witness
   * (see `witness`) ends in `/witness`. On later starts, only the addresses are used.
   */
  readonly peers?: ByReplica;
  /**
   * HOST:PORT of replicas of an existing cluster to join. The replica waits until it is added with `kvctl member add`.
   * With this option, an empty directory never bootstraps a new cluster.
   */
  readonly join?: List;
  /** HOST:PORT to bind. Default: the replica's own address in `peers`. If there is none, no port is opened. */
  readonly listen?: string;
  /** HOST:PORT advertised to peers and clients. Default: the replica's own address in `peers`, or else `listen`. */
  readonly advertise?: string;
  /** HOST:PORT on which to also serve the etcd v3 API. */
  readonly etcd?: string;
  /** HOST:PORT advertised to clients of the etcd API. Default: `etcd`. */
  readonly etcdAdvertise?: string;
  /** Overrides the addresses used to connect to other replicas, for example to go through a proxy or a tunnel. */
  readonly dial?: ByReplica;
  /** Additional host names by which browsers and HTTP clients may call the replica without TLS. */
  readonly allowHost?: List;
  /** Origins (URLs) of web pages that may use this replica from a browser (CORS). */
  readonly allowOrigin?: List;
  /** The certificate of this replica. Enables TLS. This option and the next three take the path of a PEM file, or PEM text. */
  readonly tlsCert?: string;
  /** The private key of the certificate. */
  readonly tlsKey?: string;
  /** The CA of the cluster. */
  readonly tlsCa?: string;
  /**
   * Hosts whose certificates have a replica's rights besides the members', such as a replica that is to join.
   * `*.kvd.example` stands for the names directly below that domain. A CA from `kvctl cert create` does not need this.
   */
  readonly tlsPeerNames?: string | readonly string[];
  /**
   * The common names or alternative names of the certificates that are clients. They get no replica's rights. `*.apps.example`
   * stands for the names directly below that domain. A CA from `kvctl cert create` does not need this. Default: none.
   */
  readonly tlsClientNames?: string | readonly string[];
  /** The certificate revocation list (CRL). */
  readonly tlsCrl?: string;
  /**
   * `accept` also allows connections without TLS, for migrating a cluster. Default: `require` if a certificate is
   * given.
   */
  readonly tls?: 'require' | 'accept';
  /** Whether clients must present a certificate issued by the CA (mutual TLS). Default: `optional`. */
  readonly tlsClients?: 'optional' | 'required';
  /**
   * Serves other machines without TLS, or without a token or certificate. Anyone who can reach the port then has full
   * access. Default: false, with which a port beyond loopback needs TLS.
   */
  readonly insecure?: boolean;
  /**
   * Run as a witness, which votes but stores no keys and never leads. Takes effect only when the data directory is
   * created. Default: false.
   */
  readonly witness?: boolean;
  /** The replica's site, such as a data center or an availability zone. Default: none. */
  readonly site?: string;
  /**
   * Keep the cluster version until `kvctl upgrade finalize`, so that replicas can return to the previous release.
   * Default: false.
   */
  readonly holdUpgrade?: boolean;
  /** How members that lost their disk are readmitted: `manual` waits for `kvctl member readmit`. Default: `auto`. */
  readonly readmit?: 'auto' | 'manual';
  /** History retention in days, unless overridden by `kvctl compact`. Default: 7. */
  readonly historyDays?: number;
  /**
   * The maximum size of the retained history in MiB. The system keyspace (`kvd/`) has a separate limit of the same
   * size. Default: 512.
   */
  readonly historyMib?: number;
  /** The minimum level that is logged. Default: `info`. */
  readonly logLevel?: 'trace' | 'debug' | 'info' | 'warn' | 'error' | 'fatal' | 'silent';
  /** For tests: reserve no disk space, and delete the data when the replica exits. Default: false. */
  readonly ephemeral?: boolean;
  /** Log which client reads which keys. Default: false. */
  readonly logReads?: boolean;
  /** The tick interval in ms, the unit in which time is counted. Default: half of `heartbeatMs`, at most 50. */
  readonly tickMs?: number;
  /** The leader's heartbeat interval in ms. Default: a quarter of `electionTimeoutMs`, at most 100. */
  readonly heartbeatMs?: number;
  /** How long a leader may be silent before another one is elected, in ms. Default: 400. */
  readonly electionTimeoutMs?: number;
  /**
   * A leader that has been much slower than the others for this many ms transfers leadership. 0: never. Default: 5,000.
   */
  readonly slowLeaderMs?: number;
  /**
   * The interval at which the replica reads its whole log in the background, to find and repair damage, in ms. The first
   * pass begins soon after the start. Default: a day.
   */
  readonly scrubIntervalMs?: number;
  /** How long a voter at a preferred site must be healthy before it gets leadership, in ms. Default: 5,000. */
  readonly leaderHoldDownMs?: number;
  /**
   * The number of votes needed to choose a value. Takes effect only when the cluster is bootstrapped. Default: a
   * majority.
   */
  readonly acceptQuorum?: number;
  /**
   * The number of slots (log positions) after which a membership change takes effect. Used only when the cluster is
   * bootstrapped. Default: 256.
   */
  readonly alpha?: number;
  /** The number of slots that may be proposed concurrently. Default: 8. */
  readonly inFlightSlots?: number;
  /** The maximum total size of the commands in one slot, in bytes. Default: 1 MiB. */
  readonly batchBytes?: number;
  /** The maximum number of commands in one slot. Default: 4,096. */
  readonly batchCommands?: number;
  /** The number of applied slots that the log retains. Default: 10,000. */
  readonly snapshotSlots?: number;
  /**
   * For tests (fault injection): the probability that a Paxos role of this replica, such as its acceptor, fails in each
   * `chaosIntervalMs`. Default: 0.
   */
  readonly chaosFailRate?: number;
  /** The fault injection interval in ms. Default: 1,000. */
  readonly chaosIntervalMs?: number;
  /** How long a failed role stays down, in ms. Default: 1,000. */
  readonly chaosDownMs?: number;
  /** The roles that may fail. Default: `acceptor`. */
  readonly chaosRoles?: List;
  /** The random seed for fault injection, to make it reproducible. Default: random. */
  readonly chaosSeed?: number;
}

/** The path of a file to append to, or a function that receives each line without its line ending. */
export type LogTarget = string | ((line: string) => void);

/** Options of startReplica(). All except `log` and `shared` are also options of the `kvd` command. */
export interface ReplicaOptions extends KvdSettings {
  /**
   * Where the replica writes its log, as JSON lines. Default: the log is discarded, but its last lines are included in
   * the error if the replica fails.
   */
  readonly log?: LogTarget;
  /**
   * Share one replica among the processes on this machine that pass the same `data`, such as the workers of
   * `node:cluster` or PM2. It runs until the last of them has stopped it or exited. If it crashes, the remaining
   * processes start it again. Default: false.
   *
   * The processes must run as the same user and see the same temporary directory, or else startReplica() rejects.
   * `log` cannot be a function, because the replica may outlive the process that started it.
   *
   * When you deploy other options or another release of kvd, the new processes emit a process warning, and the replica
   * keeps running until the last old process has gone. The new processes then restart it with their own options and
   * release. Their requests wait meanwhile, within their `timeoutMs`.
   */
  readonly shared?: boolean;
}
