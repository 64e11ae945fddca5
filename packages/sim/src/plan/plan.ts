/**
 * What a seed decides, as plain data: the cluster, its weather, the faults and the operations. Faults and
 * operations are lists that can be shortened, so a failing run can be shrunk and replayed. Nothing here runs
 * anything.
 */
import type { PaxosRole } from '@kvd/replica';

/** The number of a replica, or the replica that leads when the fault strikes. */
export type Target = number | 'leader';

/** Delays a crash until its victim has sent or written `count` times. */
export interface Fuse {
  readonly what: 'send' | 'write';
  readonly count: number;
}

/** What becomes of the writes under way when a process dies: none, some or all of them reach the disk. */
export type WritesAtCrash = 'lost' | 'some' | 'all';

/** The parts of a directory that can be damaged. */
export type DamagedPart = 'log' | 'state' | 'side' | 'identity';

export type FaultAction =
  /** The process dies. None, some or all of its unfinished writes reach the disk; nobody hears of them. */
  | {
      readonly kind: 'crash';
      readonly replica: Target;
      readonly downMs: number;
      readonly writes: WritesAtCrash;
      /** The side file falls back to an older version, as at a power cut. */
      readonly sideLags: boolean;
      readonly fuse: Fuse | null;
    }
  /** A power cut: all processes die at once. */
  | { readonly kind: 'crash-all'; readonly downMs: number; readonly writes: 'lost' | 'some' }
  /** SIGTERM, then a start. */
  | { readonly kind: 'stop'; readonly replica: Target; readonly downMs: number }
  /** Nothing passes between `side` and the rest. With `oneWay`, only what `side` sends is lost. */
  | {
      readonly kind: 'partition';
      readonly side: readonly Target[];
      readonly oneWay: boolean;
      /** True: the processes find their connections dead. False: the connections stay silent. */
      readonly noticed: boolean;
      readonly forMs: number;
    }
  | { readonly kind: 'flap'; readonly replica: Target; readonly periodMs: number; readonly forMs: number }
  | { readonly kind: 'slow-disk'; readonly replica: Target; readonly factor: number; readonly forMs: number }
  | { readonly kind: 'stuck-disk'; readonly replica: Target; readonly forMs: number }
  | {
      readonly kind: 'write-error';
      readonly replica: Target;
      readonly part: 'log' | 'state';
      readonly error: 'no-space' | 'io';
      readonly extent: 'once' | 'always';
      readonly forMs: number;
    }
  | {
      readonly kind: 'read-error';
      readonly replica: Target;
      readonly part: 'log' | 'state';
      readonly forMs: number;
    }
  /**
   * Flips a bit on the disk of a dead process, which its next start meets. With `live` the process runs on.
   */
  | {
      readonly kind: 'flip-bit';
      readonly replica: Target;
      readonly part: DamagedPart;
      readonly where: number;
      readonly live: boolean;
      readonly downMs: number;
    }
  | {
      readonly kind: 'lose-tail';
      readonly replica: Target;
      readonly part: 'log' | 'state';
      readonly batches: number;
      readonly downMs: number;
    }
  /**
   * The directory becomes what it was `ageMs` before, as when an old backup is put back. Only in scenarios
   * (TESTING.md).
   */
  | {
      readonly kind: 'roll-back';
      readonly replica: Target;
      readonly ageMs: number;
      readonly downMs: number;
    }
  /** The state becomes different from those of the other replicas. Only in scenarios. */
  | { readonly kind: 'diverge'; readonly replica: Target }
  /** Two machines start with each other's directory, until that is put right. */
  | { readonly kind: 'swap-disks'; readonly replica: number; readonly other: number; readonly forMs: number }
  | { readonly kind: 'wipe'; readonly replica: Target; readonly downMs: number }
  /** SIGSTOP, then SIGCONT. */
  | { readonly kind: 'pause'; readonly replica: Target; readonly forMs: number }
  | { readonly kind: 'clock-jump'; readonly replica: Target; readonly byMs: number }
  | {
      readonly kind: 'kill-role';
      readonly replica: Target;
      readonly role: PaxosRole;
      readonly downMs: number;
    }
  /** The replica starts an election at once, without a probe. */
  | { readonly kind: 'campaign'; readonly replica: Target }
  | { readonly kind: 'storm'; readonly weather: Weather; readonly forMs: number }
  /** The operator asks for a change of the members. */
  | { readonly kind: 'members'; readonly ask: MemberAsk }
  /** A spare machine is started, so that it can join when it is asked to. */
  | { readonly kind: 'join'; readonly replica: number }
  /** A replica that was removed and has stopped is started again, with its old directory. */
  | { readonly kind: 'return'; readonly replica: number }
  /**
   * All machines stop, and each comes back at the address of another one. Some are told who is where, and some only
   * where anybody may be. Only in scenarios.
   */
  | { readonly kind: 'move'; readonly downMs: number }
  /**
   * For a while, a second process has the replica's number. With `empty` it has a new directory. With `old`
   * it gets the replica's own directory, `afterMs` after the replica itself was given an empty disk. Only in
   * scenarios.
   */
  | {
      readonly kind: 'twin';
      readonly replica: Target;
      readonly disk: 'empty' | 'old';
      readonly afterMs: number;
      readonly forMs: number;
    };

/**
 * What the operator is to ask for. If it makes no sense for `replica` at that moment, another replica is
 * chosen.
 */
export type MemberAsk =
  | { readonly type: 'add'; readonly replica: number; readonly promote: boolean }
  /** `replica` joins, and `leaves` is removed when `replica` has caught up. */
  | { readonly type: 'replace'; readonly replica: number; readonly leaves: Target }
  | { readonly type: 'remove' | 'demote' | 'promote' | 'readmit' | 'move-leader'; readonly replica: Target }
  | { readonly type: 'accept-quorum'; readonly size: number };

export type Fault = FaultAction & { readonly atMs: number };

/** How the network treats messages. The first three are probabilities. */
export interface Weather {
  readonly loss: number;
  readonly duplication: number;
  readonly reordering: number;
  readonly delayMs: number;
  readonly jitterMs: number;
}

export interface ClientPlan {
  /** True: mutations are numbered in a session and applied exactly once. False: they have no number. */
  readonly session: boolean;
  /** Operations under way at once. */
  readonly concurrency: number;
  readonly attemptMs: number;
  readonly deadlineMs: number;
  /** Mean time between an answer that is no use and the next attempt. */
  readonly backoffMs: number;
  /** Probability that a request is sent to a second replica at once, where that is safe. */
  readonly hedging: number;
  /** Extra time that an answer takes to arrive. */
  readonly slowMs: number;
  /** Probability that the next attempt goes to the same replica. */
  readonly loyalty: number;
}

/** What clients do (workload/perform.ts). With `watch`, a watcher is there from then on. `rights`: the life of a token. */
export type OperationKind =
  | 'put'
  | 'get'
  | 'delete'
  | 'scan'
  | 'delete-range'
  | 'keyed-put'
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
  | 'tenant';

export interface Operation {
  /** The operation does not begin before. */
  readonly atMs: number;
  readonly client: number;
  readonly kind: OperationKind;
  /** Index of the key, or of the first key of a range. */
  readonly key: number;
  /** Number of keys in a range. */
  readonly span: number;
  readonly valueBytes: number;
  /** Seed of what is drawn when the operation is performed. */
  readonly dice?: number;
  /** Time to live of a lease. */
  readonly ttlMs?: number;
}

export interface Plan {
  readonly seed: number;
  readonly scenario: string;
  /** Number of founders. They are replicas 1 to N. */
  readonly replicas: number;
  /** Number of further machines, which may join. Their ids follow those of the founders. */
  readonly spares: number;
  /** Ids of founders and spares that are witnesses. */
  readonly witnesses: readonly number[];
  /** The accept quorum of the founding. 0 is a majority. */
  readonly acceptQuorum: number;
  readonly readmit: 'auto' | 'manual';
  /** Until when each founder runs the release that knows no levels. Absent: none does. */
  readonly upgradedMs?: readonly number[];
  /** True: rights may be on, so everybody shows the token of an admin. Absent: false. */
  readonly guarded?: boolean;
  readonly tickMs: number;
  readonly electionTimeoutMs: number;
  readonly heartbeatMs: number;
  readonly alpha: number;
  readonly inFlightSlots: number;
  readonly batchCommands: number;
  readonly snapshotSlots: number;
  /** Number of entries in one page of a promise. */
  readonly promiseEntries: number;
  /** States are compared at every `digestSlots`th slot. */
  readonly digestSlots: number;
  /** True when frames can arrive after their connection has ended. */
  readonly lateFrames: boolean;
  /** True when writes of the log and of the state can overtake each other. */
  readonly twoQueues: boolean;
  /** How fast each replica's clock ticks; 1 is right. */
  readonly drift: readonly number[];
  readonly weather: Weather;
  /** Mean time of a synced write, and of a read. */
  readonly syncMs: number;
  readonly readMs: number;
  readonly keys: number;
  /** From here on nothing fails. */
  readonly calmMs: number;
  /** Time after `calmMs` at which every replica is asked for a write and a read. */
  readonly graceMs: number;
  /**
   * By then every client has its answers and every replica has caught up. A run ends earlier when they have.
   */
  readonly endMs: number;
  readonly clients: readonly ClientPlan[];
  readonly faults: readonly Fault[];
  readonly operations: readonly Operation[];
}

/** A plan before its faults and operations are drawn: the cluster, its timing and its clients. */
export type Shape = Omit<Plan, 'seed' | 'scenario' | 'faults' | 'operations'>;

/** The faults and operations of a seed that are kept, by index. Null keeps all. */
export interface Selection {
  readonly faults: readonly number[] | null;
  readonly operations: readonly number[] | null;
}

export function select(plan: Plan, { faults, operations }: Selection): Plan {
  return {
    ...plan,
    faults: faults === null ? plan.faults : faults.flatMap((i) => plan.faults[i] ?? []),
    operations: operations === null ? plan.operations : operations.flatMap((i) => plan.operations[i] ?? []),
  };
}
