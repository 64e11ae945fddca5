/**
 * The plan of one run of the deterministic cluster simulator: everything that a seed determines, as plain data. It
 * describes the cluster, the network conditions, the faults and the client operations. A plan is either random or
 * written by hand (a scenario). Faults and operations are lists, so a failing run can be minimized by removing items.
 *
 * Faults are printed as JSON in traces and failure reports. In a fault, `forMs` is its duration, and `downMs` is how
 * long the process stays down. In disk faults, `log` is the Paxos log and `state` the state machine's data. The
 * operator is the simulated administrator of the cluster.
 */
import type { PaxosRole } from '@kvd/log-core';

/** A replica id, or whichever replica is the leader when the fault is injected. */
export type FaultTarget = number | 'leader';

/** Delays a crash until its target has sent or written `count` times. */
export interface CrashTrigger {
  readonly ioKind: 'send' | 'write';
  readonly count: number;
}

/** What happens to the writes in flight when a process dies: none, some or all of them reach the disk. */
export type WritesAtCrash = 'lost' | 'some' | 'all';

/**
 * The parts of a data directory that can be damaged. `side` is the ack file, which records the number of the last
 * acknowledged log write. `identity` is the file that says which replica the directory belongs to.
 */
export type DamagedPart = 'log' | 'state' | 'side' | 'identity';

export type FaultAction =
  /** The process dies. None, some or all of its unfinished writes reach the disk; none is acknowledged. */
  | {
      readonly kind: 'crash';
      readonly replica: FaultTarget;
      readonly downMs: number;
      readonly writes: WritesAtCrash;
      /** The ack file reverts to an older version, as in a power failure. */
      readonly revertsAckFile: boolean;
      /** If set, the crash is delayed until the trigger fires. */
      readonly trigger: CrashTrigger | null;
    }
  /** A power failure: all processes die at once. */
  | { readonly kind: 'crash-all'; readonly downMs: number; readonly writes: 'lost' | 'some' }
  /** SIGTERM, then a restart. */
  | { readonly kind: 'stop'; readonly replica: FaultTarget; readonly downMs: number }
  /** A network partition between `isolated` and the rest. With `oneWay`, only what `isolated` sends is lost. */
  | {
      readonly kind: 'partition';
      readonly isolated: readonly FaultTarget[];
      readonly oneWay: boolean;
      /** If true, the processes detect that their connections are dead. If false, the connections just go silent. */
      readonly isDetected: boolean;
      readonly forMs: number;
    }
  | {
      // The replica is partitioned from the others for the first half of every period.
      readonly kind: 'flap';
      readonly replica: FaultTarget;
      readonly periodMs: number;
      readonly forMs: number;
    }
  | {
      readonly kind: 'slow-disk';
      readonly replica: FaultTarget;
      readonly factor: number;
      readonly forMs: number;
    }
  | { readonly kind: 'stuck-disk'; readonly replica: FaultTarget; readonly forMs: number }
  | {
      readonly kind: 'write-error';
      readonly replica: FaultTarget;
      readonly part: 'log' | 'state';
      readonly error: 'no-space' | 'io';
      readonly extent: 'once' | 'always';
      readonly forMs: number;
    }
  | {
      readonly kind: 'read-error';
      readonly replica: FaultTarget;
      readonly part: 'log' | 'state';
      readonly forMs: number;
    }
  /**
   * Kills the process and flips a bit on its disk, which the next start encounters. With `keepsRunning`, the process is
   * not killed.
   */
  | {
      readonly kind: 'flip-bit';
      readonly replica: FaultTarget;
      readonly part: DamagedPart;
      /** Selects the bit, as a fraction from 0 to 1. */
      readonly position: number;
      readonly keepsRunning: boolean;
      readonly downMs: number;
    }
  | {
      // Kills the process, and removes the most recent writes from its disk although they were synced.
      readonly kind: 'lose-tail';
      readonly replica: FaultTarget;
      readonly part: 'log' | 'state';
      /** The number of most recent writes that the disk loses. */
      readonly batches: number;
      readonly downMs: number;
    }
  /**
   * Copies the directory, and reverts it to that copy `ageMs` later, as when an old backup is restored. Only in
   * scenarios (TESTING.md).
   */
  | {
      readonly kind: 'roll-back';
      readonly replica: FaultTarget;
      readonly ageMs: number;
      readonly downMs: number;
    }
  /** Damages the history of every member. With `sparesOneCopy`, each slot keeps an intact copy somewhere. */
  | { readonly kind: 'bit-rot'; readonly sparesOneCopy: boolean }
  /** The state diverges from that of the other replicas. Only in scenarios. */
  | { readonly kind: 'diverge'; readonly replica: FaultTarget }
  /** Two machines start with each other's directory, until the directories are swapped back. */
  | { readonly kind: 'swap-disks'; readonly replica: number; readonly other: number; readonly forMs: number }
  | { readonly kind: 'wipe'; readonly replica: FaultTarget; readonly downMs: number }
  /** SIGSTOP, then SIGCONT. */
  | { readonly kind: 'pause'; readonly replica: FaultTarget; readonly forMs: number }
  | { readonly kind: 'clock-jump'; readonly replica: FaultTarget; readonly byMs: number }
  | {
      // Stops one Paxos role (acceptor, proposer or learner) inside a running process.
      readonly kind: 'kill-role';
      readonly replica: FaultTarget;
      readonly role: PaxosRole;
      readonly downMs: number;
    }
  /** The replica campaigns immediately, without a probe (Raft: pre-vote). */
  | { readonly kind: 'campaign'; readonly replica: FaultTarget }
  /** For a while, the network has these worse `conditions`. */
  | { readonly kind: 'storm'; readonly conditions: NetworkConditions; readonly forMs: number }
  /** The operator requests a membership change. */
  | { readonly kind: 'members'; readonly change: PlannedMemberChange }
  /** A spare machine is started, so that it can join on request. */
  | { readonly kind: 'join'; readonly replica: number }
  /** A replica that was removed and has stopped is started again, with its old directory. */
  | { readonly kind: 'return'; readonly replica: number }
  /**
   * All machines stop, and each restarts at another machine's address. Some replicas are told each peer's new address;
   * the others get only a list of addresses to try. Only in scenarios.
   */
  | { readonly kind: 'move'; readonly downMs: number }
  /**
   * For a while, a second machine runs with the same replica id. If `disk` is `empty`, the second machine has a new
   * data directory. If it is `old`, the original machine is given an empty disk, and `afterMs` later the second machine
   * starts on the original's directory. Only in scenarios.
   */
  | {
      readonly kind: 'twin';
      readonly replica: FaultTarget;
      readonly disk: 'empty' | 'old';
      readonly afterMs: number;
      readonly forMs: number;
    };

/**
 * A membership change for the operator to request. If it makes no sense for `replica` at that moment, another replica
 * is chosen.
 */
export type PlannedMemberChange =
  | { readonly type: 'add'; readonly replica: number; readonly promote: boolean }
  /** `replica` joins, and the member that it `replaces` is removed when `replica` has caught up. */
  | { readonly type: 'replace'; readonly replica: number; readonly replaces: FaultTarget }
  | {
      readonly type: 'remove' | 'demote' | 'promote' | 'readmit' | 'move-leader';
      readonly replica: FaultTarget;
    }
  | { readonly type: 'accept-quorum'; readonly size: number }
  | { readonly type: 'prefer-leader'; readonly sites: readonly string[] }
  | { readonly type: 'finalize-upgrade' };

export type Fault = FaultAction & { readonly atMs: number };

/** How the network treats messages. The first three are probabilities. */
export interface NetworkConditions {
  readonly loss: number;
  readonly duplication: number;
  readonly reordering: number;
  readonly delayMs: number;
  readonly jitterMs: number;
}

/** Where the machines are. The other fields refer to a site by its index in `names`. */
export interface SitePlan {
  readonly names: readonly string[];
  /** The site of each machine, including spares. Replica N is at index N - 1. */
  readonly placement: readonly number[];
  /** The round trip between each pair of sites, in addition to the delays of the network conditions. */
  readonly roundTripsMs: readonly (readonly number[])[];
  /** How long a voter at a preferred site must be healthy before leadership returns to it. */
  readonly holdDownMs: number;
}

export interface ClientPlan {
  /** If true, each of its lease holders also runs job-events.ts. */
  readonly usesJobEvents?: boolean;
  /**
   * If true, mutations have sequence numbers in a session and are applied exactly once. If false, they are not
   * numbered.
   */
  readonly session: boolean;
  /** The maximum number of operations in flight. */
  readonly concurrency: number;
  /** The timeout of one attempt. `deadlineMs` is that of the whole call, including retries. */
  readonly attemptMs: number;
  readonly deadlineMs: number;
  /** The mean delay between an unusable response and the next attempt. */
  readonly backoffMs: number;
  /** The probability of a hedged request: one that is also sent to a second replica immediately, where that is safe. */
  readonly hedging: number;
  /** The additional delay before a response arrives. */
  readonly responseDelayMs: number;
  /** Probability that the next attempt goes to the same replica. */
  readonly stickiness: number;
  /** The replicas that the client uses. Default: all. */
  readonly replicas?: readonly number[];
}

/**
 * The kinds of client operation (workload/perform.ts). `get-past` and `scan-past` read at a past revision. `keyed-put`
 * uses an idempotency key. `transfer` moves money between keys that act as bank accounts, and `bank-past` reads those
 * accounts. `fenced-add` abandons an increment and queries its outcome. `hold` acquires and holds a lock. `audit` reads
 * everything from one replica. `watch` starts a watcher that stays for the rest of the run. `rights` runs through the
 * lifecycle of an auth token. `odd-writer` is a fuzzer that writes malformed values. `tenant` is a client whose token
 * has a storage quota. `stale-get` is a stale read at a random replica, and `put-then-stale-get` sends one as soon as a
 * put has completed. workload/erasures.ts describes the kinds that erase, and expiring-keys.ts those with a TTL.
 * workflows.ts and workflow-fuzzer.ts describe the kinds for groups and workflows.
 */
export type OperationKind =
  | 'put'
  | 'get'
  | 'delete'
  | 'scan'
  | 'delete-range'
  | 'keyed-put'
  | 'stale-get'
  | 'put-then-stale-get'
  | 'get-past'
  | 'scan-past'
  | 'bank-past'
  | 'history'
  | 'leases'
  | 'audit'
  | 'txn'
  | 'transfer'
  | 'add'
  | 'fenced-add'
  | 'compact'
  | 'set-retention'
  | 'hold'
  | 'watch'
  | 'rights'
  | 'odd-writer'
  | 'tenant'
  | 'erase'
  | 'erase-job'
  | 'erase-journal-entry'
  | 'erase-stored-result'
  | 'put-expiring'
  | 'get-expiring'
  | 'renew-expiring'
  | 'update-expiring'
  | 'workflow-producer'
  | 'workflow-worker'
  | 'workflow-fuzzer';

export interface PlannedOperation {
  /** The earliest time at which the operation starts. */
  readonly atMs: number;
  readonly client: number;
  readonly kind: OperationKind;
  /** Index of the key, or of the first key of a range. */
  readonly key: number;
  /** Number of keys in a range. */
  readonly span: number;
  readonly valueBytes: number;
  /** The seed for the random choices made when the operation is performed. */
  readonly seed?: number;
  /** Time to live of a lease or a key. */
  readonly ttlMs?: number;
  /** The staleness bound of a stale read. Default: none. */
  readonly maxStalenessMs?: number;
  /** If true, a put writes a value with a marker (checkers/erasures.ts). The plan's `hasErasures` sets this. */
  readonly isErasable?: boolean;
}

export interface Plan {
  readonly seed: number;
  readonly scenario: string;
  /** The number of initial members, which bootstrap the cluster. They are replicas 1 to N. */
  readonly replicas: number;
  /** The number of spare machines, which may join. Their ids follow those of the initial members. */
  readonly spares: number;
  /** The ids of the initial members and spares that are witnesses: they vote, but store no keys. */
  readonly witnesses: readonly number[];
  /** The size of the Paxos phase-2 quorum in the initial configuration. 0 means a majority. */
  readonly acceptQuorum: number;
  /** Who takes back a member that has lost its disk: the leader by itself (`auto`), or the operator. */
  readonly readmit: 'auto' | 'manual';
  /**
   * For rolling upgrades: for each initial member, the time until which it runs the previous release. If absent, all
   * members run the current release.
   */
  readonly upgradedMs?: readonly number[];
  /** The version of the first configuration, as after the restore of an old backup. Default: what the members support. */
  readonly initialClusterVersion?: number;
  /** If true, the current release is started with --hold-upgrade. Default: false. */
  readonly holdsUpgrade?: boolean;
  /** True if replicas do not compare their states, because the heartbeats for that would distract from a lesson. */
  readonly skipsComparisons?: boolean;
  /** A period in which one upgraded replica starts with the old release again. Requires `holdsUpgrade`. */
  readonly downgrade?: { readonly replica: number; readonly fromMs: number; readonly untilMs: number };
  /**
   * If true, replicas get a steady clock, with which they measure round trips and prove their freshness. Default:
   * false.
   */
  readonly hasSteadyClocks?: boolean;
  /** True if clients erase. Default: false. */
  readonly hasErasures?: boolean;
  /**
   * If true, replicas get the true time as their agreed clock, whatever their own wall clocks say. Otherwise each
   * replica takes its own wall clock for the agreed one. Default: false.
   */
  readonly hasAgreedClock?: boolean;
  /** If set, the wall clock of each new leader steps back to this far behind the slowest clock. */
  readonly failoverClockStepMs?: number;
  /** Absent if the machines have no sites. Requires `hasSteadyClocks`. */
  readonly sites?: SitePlan;
  /** If true, authentication may be enabled, so all clients present an admin token. Default: false. */
  readonly authEnabled?: boolean;
  readonly tickMs: number;
  readonly electionTimeoutMs: number;
  readonly heartbeatMs: number;
  /** The Paxos pipeline window: a new configuration takes effect this many slots after it is chosen. */
  readonly alpha: number;
  /** The number of slots in which the leader may have new values in flight at once. */
  readonly inFlightSlots: number;
  /** The maximum number of commands in one slot. */
  readonly batchCommands: number;
  /** The number of applied slots that stay in the log. A replica that lags further needs a snapshot. */
  readonly snapshotSlots: number;
  /** If absent, logs are not scrubbed. */
  readonly scrubIntervalMs?: number;
  /** A Paxos promise reports accepted entries in pages. This is the number of entries in one page. */
  readonly promiseEntries: number;
  /** True when frames can arrive after their connection has ended. */
  readonly lateFrames: boolean;
  /** True if log writes and state writes can be reordered relative to each other. */
  readonly hasSeparateWriteQueues: boolean;
  /** The rate of each replica's clock, where 1 is accurate. */
  readonly clockRates: readonly number[];
  readonly networkConditions: NetworkConditions;
  /** Mean time of a synced write, and of a read. */
  readonly syncMs: number;
  readonly readMs: number;
  /** The number of keys that the basic operations use. */
  readonly keys: number;
  /** The time at which all active faults are repaired. No fault starts after it. */
  readonly faultsEndMs: number;
  /** How long after `faultsEndMs` the cluster has to recover. Then a write and a read are sent to every replica. */
  readonly graceMs: number;
  /**
   * The deadline by which every client must have its responses and every replica must have caught up. The run ends
   * earlier if they have.
   */
  readonly endMs: number;
  readonly clients: readonly ClientPlan[];
  readonly faults: readonly Fault[];
  readonly operations: readonly PlannedOperation[];
}

/** A plan before its faults and operations are drawn: the cluster, its timing and its clients. */
export type PlanShape = Omit<Plan, 'seed' | 'scenario' | 'faults' | 'operations'>;

/** The faults and operations of a seed that are kept, by index. Null keeps all. */
export interface PlanSelection {
  readonly faults: readonly number[] | null;
  readonly operations: readonly number[] | null;
}

export function select(plan: Plan, { faults, operations }: PlanSelection): Plan {
  return {
    ...plan,
    faults: faults === null ? plan.faults : faults.flatMap((i) => plan.faults[i] ?? []),
    operations: operations === null ? plan.operations : operations.flatMap((i) => plan.operations[i] ?? []),
  };
}
