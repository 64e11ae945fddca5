/** Declares and documents the options of openLog(). read-options.ts validates them. */
import type { Machine } from '@kvd/machine';
import type { ClientsOptions } from './clients/options.js';

/** The path of a PEM file, or what node:tls takes: PEM text, as a string or as bytes, or an array of them. */
export type Pem = string | Uint8Array | readonly (string | Uint8Array)[];

/** The options of {@link openLog}. With only `data` and `machine`, the log is a cluster of one without a port. */
export interface OpenLogOptions<Command = unknown, Result = unknown, Event = unknown> {
  /** The state machine. Every replica of a cluster must run the same one. */
  readonly machine: Machine<Command, Result, Event>;
  /**
   * The data directory, which is created if necessary. The log keeps everything in the subdirectory `kvd-log`, so the
   * machine may keep files of its own beside that.
   */
  readonly data: string;
  /** The replica id, unique in the cluster. Default: the id stored in `data`, or 1 without `peers` and `join`. */
  readonly id?: number | undefined;
  /**
   * The initial members, which bootstrap a cluster together: `{ 1: '10.0.0.1:17000', 2: … }`, or
   * `'1=10.0.0.1:17000,2=…'`. The address of a witness ends in `/witness`. Once the cluster is
   * bootstrapped, later starts use only the addresses, so the list may also name former and future members.
   * A cluster that began as one replica is the exception: the list must name others if, and only if, it has grown.
   */
  readonly peers?: Readonly<Record<number, string>> | string | undefined;
  /**
   * HOST:PORT of replicas of an existing cluster. The first `openLog()` waits until one of them responds. The replica
   * becomes a member with `addMember()`. It also needs `listen` or `advertise`.
   */
  readonly join?: readonly string[] | string | undefined;
  /**
   * HOST:PORT to bind. Port 0 selects a free port. Default: the advertised address. If there is none, no port is opened.
   * If the host does not resolve to an address of this machine yet, `openLog()` emits a process warning and waits.
   */
  readonly listen?: string | undefined;
  /** HOST:PORT at which peers reach this replica. Default: its own address in `peers`, or else `listen`. */
  readonly advertise?: string | undefined;
  /**
   * Whether the port also serves `/livez`, `/readyz`, `/metrics`, and the commands `kvctl status`, `kvctl member` and
   * `kvctl snapshot save`. With TLS, those commands need a certificate that would be accepted from a replica. Without TLS,
   * they are open to loopback, and with `insecure` to anyone. It needs a port. Default: false.
   */
  readonly admin?: boolean | undefined;
  /**
   * Makes the port also serve clients: `connectLog()`, HTTP and `kvctl log`. Beyond loopback, a client needs a certificate of the
   * cluster's CA, which gives it none of a replica's rights. It needs a port, but not `admin`. Default: no clients are served.
   */
  readonly clients?: ClientsOptions<NoInfer<Event>> | undefined;
  /** Further host names by which HTTP clients and `kvctl` may call this replica without TLS, such as that of a Kubernetes Service. */
  readonly allowHost?: string | readonly string[] | undefined;
  /** Overrides the addresses of other replicas, for example to go through a proxy or a tunnel. */
  readonly dial?: Readonly<Record<number, string>> | string | undefined;
  /**
   * This replica's certificate, which must name its advertised host. Enables mutual TLS. Without it or `insecure`, the
   * port must be on loopback. TLS files are reloaded when they change.
   */
  readonly tlsCert?: Pem | undefined;
  /** The private key of the certificate. */
  readonly tlsKey?: Pem | undefined;
  /** The CA of the cluster. */
  readonly tlsCa?: Pem | undefined;
  /**
   * Hosts whose certificates have a replica's rights besides the members', such as a replica that is to join, or the archiver.
   * `*.kvd.example` stands for the names directly below that domain. A CA from `kvctl cert create` does not need this.
   */
  readonly tlsPeerNames?: string | readonly string[] | undefined;
  /**
   * The common names or alternative names of the certificates that are clients. They get no replica's rights. `*.apps.example`
   * stands for the names directly below that domain. A CA from `kvctl cert create` does not need this. Default: none.
   */
  readonly tlsClientNames?: string | readonly string[] | undefined;
  /** A certificate revocation list (CRL). */
  readonly tlsCrl?: Pem | undefined;
  /** `accept` also allows connections without TLS, for migrating a cluster, and so needs `insecure` beyond loopback. Default: `require`, with a certificate. */
  readonly tls?: 'require' | 'accept' | undefined;
  /**
   * Allows a port beyond loopback without TLS. Anyone who can reach it can then act as a replica, and so read and change
   * the state. Default: false, with which `openLog()` fails with KVD_BAD_REQUEST for such a port.
   */
  readonly insecure?: boolean | undefined;
  /** Whether reading `/metrics`, and a client on loopback, need a certificate. Peers and `kvctl` always need one. Default: `required`. */
  readonly tlsClients?: 'optional' | 'required' | undefined;
  /**
   * Run as a witness, which votes, but never calls its machine and never leads. Takes effect only when the directory is
   * created. Default: false.
   */
  readonly witness?: boolean | undefined;
  /** The replica's site, such as a data center or an availability zone. Default: none. */
  readonly site?: string | undefined;
  /**
   * How long a leader may be silent before another one is elected, in ms. The log shares the application's event loop,
   * so this should be longer than the application ever blocks it. Default: 400.
   */
  readonly electionTimeoutMs?: number | undefined;
  /** The leader's heartbeat interval in ms. Default: a quarter of `electionTimeoutMs`, at most 100. */
  readonly heartbeatMs?: number | undefined;
  /** The interval at which timeouts are checked, in ms. Default: half of `heartbeatMs`, at most 50. */
  readonly tickMs?: number | undefined;
  /** A leader that is much slower than the others for this many ms transfers leadership. 0: never. Default: 5,000. */
  readonly slowLeaderMs?: number | undefined;
  /** The number of votes that commit a command. Used only when the cluster is bootstrapped. Default: a majority. */
  readonly acceptQuorum?: number | undefined;
  /** The number of slots after which a change of members takes effect. Used only at the bootstrap. Default: 256. */
  readonly alpha?: number | undefined;
  /** The number of slots that may be proposed concurrently. A slot holds a batch of commands. Default: 8. */
  readonly inFlightSlots?: number | undefined;
  /**
   * The maximum total size of the commands in one slot, in bytes, from 1 KiB to 1.5 MiB. A single command is never split,
   * and neither are up to 256 KiB of commands that a replica submits together. Default: 1 MiB.
   */
  readonly batchBytes?: number | undefined;
  /**
   * The maximum number of commands in one slot. Up to 512 commands that a replica submits together count as one.
   * Default: 4,096.
   */
  readonly batchCommands?: number | undefined;
  /**
   * A snapshot is due after this many slots, or 16 MiB of commands (64 MiB within a second of the last one). It is
   * postponed until the log has grown by a quarter of the last snapshot's size. Replicas take their first one at
   * different times, to stagger them. Default: 10,000.
   */
  readonly snapshotSlots?: number | undefined;
  /**
   * This replica keeps at least this many bytes of the newest commands and events for `entries()` and `events()`, whatever its snapshots cover. They
   * cost only disk space. Default: 1 GiB once the machine has emitted an event, and until then 0, which keeps only what lagging replicas may need.
   */
  readonly retainBytes?: number | undefined;
  /**
   * The interval at which the replica reads its whole log and its snapshot in the background, to find and repair damage, in ms. The first
   * pass begins soon after the start. Default: a day.
   */
  readonly scrubIntervalMs?: number | undefined;
  /**
   * How long the `id` of a command is remembered, in ms. Give all replicas the same value: that of the leader applies.
   * Time without a leader does not count. Default: an hour.
   */
  readonly idRetentionMs?: number | undefined;
  /**
   * Where diagnostic events go, as JSON lines (docs/reference/LOG-EVENTS.md): the path of a file to append to, or a function that
   * receives each line. Default: they are discarded.
   */
  readonly log?: string | ((line: string) => void) | undefined;
  /** The minimum level of those events. Default: `info`. */
  readonly logLevel?: 'trace' | 'debug' | 'info' | 'warn' | 'error' | 'fatal' | 'silent' | undefined;
  /**
   * Cancels `openLog()`, which then fails with KVD_CLOSED. It does not wait for a running `durableIndex()` or `restore()`,
   * so let those end before you use the machine's storage again. It has no effect once the log is open.
   */
  readonly signal?: AbortSignal | undefined;
}
