/**
 * The transition table that decides whether this replica's state (the data that results from applying the log) may be
 * used. `transition()` is pure. trust-keeper.ts holds the current value and writes the marker files, and trust-view.ts
 * derives what a service may do. docs/internals/STATE-TRUST.md has the table in words.
 *
 * *Health* is what this replica has to repair:
 *
 *               it fails                      it is read and trusted
 *     trusted ------------> reload --> reloading ---------------------> trusted
 *        |                     ^           |
 *        |         no snapshot |           | it cannot be read, or a peer is asked first
 *        |             arrived |           v
 *        +----------------------------> fetch ------------------------> trusted
 *          it has diverged                    a peer's snapshot is installed
 *
 * *Confirmation* is what the other replicas say about the state (safety rule S12 of PROTOCOL.md):
 *
 *                       a comparison covers its log                   digests differ
 *     unconfirmed ------------------------------------> confirmed ----------------------> contested
 *          ^                                                ^                               |   |
 *          |                                                '-------------------------------'   | the majority has
 *          |        a peer's snapshot is installed              it matches the majority         | another state
 *          '------------------------------------------------------------------- overruled <-----'
 */
import type { ReplicaId, Slot } from '@kvd/paxos';
import type { StateFlag } from '../ports.js';
import { ApplyError } from './apply-failure.js';
import type { Divergence } from './digest-voting.js';

export interface StateTrust {
  readonly health: Health;
  readonly confirmation: Confirmation;
  /** The index at which the service has found that replicas differ, while no majority has decided. */
  readonly contestedIndex: number | null;
  /** True if the state comes from a peer's snapshot, and no majority has agreed on it since. */
  readonly isCopy: boolean;
  /** A majority has agreed with this state after this slot, and so with its earlier snapshots. */
  readonly agreedThrough: Slot;
  /** The highest `StateMachine.index` at which this process has seen a majority agree. */
  readonly agreedIndex: number;
  /** Until they are deleted: the log's slots through this one may not be those of the cluster. */
  readonly logDivergedThrough: Slot | null;
  /** The latest exception of apply, and how often in a row its slot has thrown. */
  readonly applyFailure: { readonly error: ApplyError; readonly attempts: number } | null;
  /** The slot of a peer's snapshot that is on disk, and has not been loaded yet. */
  readonly unloadedSnapshot: Slot | null;
  /** True while chaos testing has killed this replica's Paxos learner role, which includes the state. */
  readonly isLearnerDown: boolean;
}

export type Health =
  /** A state that fails with some probation left has damage that a reload does not detect. */
  | { readonly type: 'trusted'; readonly probationTicks: number }
  | {
      readonly type: 'distrusted';
      readonly reason: string;
      /** True if the cause is a bug in apply, which implies nothing about the disk. */
      readonly isBug: boolean;
      /** Null if the state has only failed. A reload does not end a divergence. */
      readonly divergence: Divergence | null;
      readonly repair: StateRepair;
    };

export type StateRepair =
  /**
   * Reload the state from disk. If `trustsReload` is false, the reload only reopens the store so that it accepts
   * writes, and a peer's snapshot is requested next.
   */
  | { readonly type: 'reload'; readonly trustsReload: boolean }
  /** The state is being read. */
  | { readonly type: 'reloading'; readonly trustsReload: boolean }
  /** Fetch a snapshot from this peer, or from any peer if null or 0. */
  | { readonly type: 'fetch'; readonly from: ReplicaId | null };

export type Confirmation =
  | { readonly type: 'confirmed' }
  /** A comparison must reach the slot `through`. */
  | { readonly type: 'unconfirmed'; readonly through: Slot }
  | { readonly type: 'contested'; readonly contest: Contest; readonly through: Slot }
  | { readonly type: 'overruled' };

export interface Contest {
  /** The states differed after this slot. */
  readonly slot: Slot;
  /** True if agreement on the hash chain is not enough to end the contest. */
  readonly isAboutContents: boolean;
}

/** In these events, `hasPeer` is true if a connected peer may have a snapshot to offer. */
export type TrustEvent =
  | { readonly type: 'tick' }
  /** The state could not be read or written, or apply threw. */
  | { readonly type: 'failed'; readonly error: Error; readonly hasPeer: boolean }
  /** The state is wrong, or no state has a majority. `from` is the peer to ask for a snapshot, or null for any peer. */
  | {
      readonly type: 'diverged';
      readonly divergence: Divergence;
      readonly reason: string;
      readonly isBug: boolean;
      readonly from: ReplicaId | null;
    }
  | { readonly type: 'reload-begun' }
  /** Chaos testing has killed the learner during a reload. */
  | { readonly type: 'reload-interrupted' }
  /** `repaired` follows if the reload has succeeded, and `trustsReload` was true. */
  | { readonly type: 'reload-ended'; readonly hasPeer: boolean }
  /** The requested snapshot did not arrive, or could not be installed (`whileInstalling`). */
  | { readonly type: 'no-snapshot'; readonly whileInstalling: boolean }
  | { readonly type: 'repaired'; readonly probationTicks: number }
  /** A comparison has found that the digests of the replicas differ. */
  | { readonly type: 'contested'; readonly contest: Contest }
  /** The service has found a difference at `index`, with the state at `slot`. A null index ends that contest. */
  | { readonly type: 'service-contested'; readonly index: number | null; readonly slot: Slot }
  | { readonly type: 'overruled'; readonly isAboutContents: boolean }
  /** The same by the service's own comparison, which a restart may be unable to repeat. */
  | { readonly type: 'service-overruled' }
  /** The leader's digest at the slot, which no voter contradicts, does not conflict with this state. */
  | { readonly type: 'matched-leader'; readonly slot: Slot }
  /** Nor does the majority's. `hasContents` is true if both digests include a hash of the contents. */
  | { readonly type: 'matched-majority'; readonly slot: Slot; readonly hasContents: boolean }
  /** The majority's digest equals this state's in every part. */
  | { readonly type: 'agreed'; readonly slot: Slot; readonly index: number }
  /** A peer's snapshot is about to replace the state. */
  | { readonly type: 'copy-begun' }
  /** That snapshot also ends a log that differs from the majority's. */
  | { readonly type: 'log-diverged'; readonly through: Slot }
  | { readonly type: 'snapshot-stored'; readonly slot: Slot }
  /** `isAgreed` is true if a majority had agreed on the sender's state at that slot. `repaired` follows. */
  | {
      readonly type: 'snapshot-loaded';
      readonly slot: Slot;
      readonly isAgreed: boolean;
      readonly chosenThrough: Slot;
    }
  | { readonly type: 'diverged-log-deleted' }
  | { readonly type: 'learner-killed' }
  | { readonly type: 'learner-restored' };

export interface FlagWrite {
  readonly type: 'write-flag';
  readonly flag: StateFlag;
  readonly value: boolean;
}

export type TrustEffect =
  | FlagWrite
  | { readonly type: 'report-contest'; readonly slot: Slot }
  | { readonly type: 'report-stuck'; readonly error: ApplyError };

export interface Transition {
  /** The transition does not happen unless this write succeeds. */
  readonly prerequisite?: FlagWrite;
  readonly next: StateTrust;
  /** To be performed in this order. If a write fails, this process goes on by what it has in memory. */
  readonly effects: readonly TrustEffect[];
}

/** A replica is stuck once one slot has thrown this often, although the state was repaired in between. */
export const STUCK_ATTEMPTS = 2;

const CONFIRMED: Confirmation = { type: 'confirmed' };
const FETCH: StateRepair = { type: 'fetch', from: null };
const CLEAR_CONTEST = [write('state-contested', false), write('contents-contested', false)];

/**
 * The trust with which a replica starts.
 *
 * Rule: a replica that starts with a log is unconfirmed until a comparison has covered all of that log.
 * Why it matters: directories that were restored from different moments break the assumptions of Paxos, and no later
 *   message reveals that they have different values in the same slot.
 * @param through the last chosen slot with which the replica starts, or 0 if it has no state to confirm
 * @param snapshotSlot the slot of the state on disk
 */
export function initialTrust(
  hasFlag: (flag: StateFlag) => boolean,
  through: Slot,
  snapshotSlot: Slot,
): StateTrust {
  let confirmation: Confirmation = through > 0 ? { type: 'unconfirmed', through } : CONFIRMED;
  if (hasFlag('state-contested')) {
    const contest = { slot: through, isAboutContents: hasFlag('contents-contested') };
    confirmation = { type: 'contested', contest, through };
  }
  if (hasFlag('state-overruled')) confirmation = { type: 'overruled' };
  return {
    health: { type: 'trusted', probationTicks: 0 },
    confirmation,
    contestedIndex: null,
    isCopy: hasFlag('state-copied'),
    agreedThrough: 0,
    agreedIndex: 0,
    logDivergedThrough: hasFlag('log-diverged') ? snapshotSlot : null,
    applyFailure: null,
    unloadedSnapshot: null,
    isLearnerDown: false,
  };
}

export function transition(trust: StateTrust, event: TrustEvent): Transition {
  const { health, confirmation } = trust;
  const repair = health.type === 'distrusted' ? health.repair : null;
  switch (event.type) {
    // Health
    case 'tick':
      if (health.type !== 'trusted' || health.probationTicks === 0) return stay(trust);
      return change(trust, { health: { type: 'trusted', probationTicks: health.probationTicks - 1 } });
    case 'failed':
      return onFailed(trust, event.error, event.hasPeer);
    case 'diverged': {
      if (health.type !== 'trusted') return stay(trust);
      const { reason, isBug, divergence, from } = event;
      return change(trust, {
        health: { type: 'distrusted', reason, isBug, divergence, repair: { type: 'fetch', from } },
      });
    }
    case 'reload-begun':
      return repair?.type === 'reload' ? repairBy(trust, { ...repair, type: 'reloading' }) : stay(trust);
    case 'reload-interrupted':
      return repair?.type === 'reloading' ? repairBy(trust, { ...repair, type: 'reload' }) : stay(trust);
    case 'reload-ended':
      return onReloadEnded(trust, event.hasPeer);
    case 'no-snapshot':
      return onNoSnapshot(trust, event.whileInstalling);
    case 'repaired':
      if (health.type === 'distrusted' && health.divergence !== null) return stay(trust);
      return change(trust, { health: { type: 'trusted', probationTicks: event.probationTicks } });

    // Comparisons
    case 'contested':
      return onContested(trust, event.contest);
    case 'service-contested': {
      const isNew = event.index !== null && trust.contestedIndex === null;
      const effects: TrustEffect[] = isNew ? [{ type: 'report-contest', slot: event.slot }] : [];
      return change(trust, { contestedIndex: event.index }, effects);
    }
    // An overruled replica restarts as contested.
    case 'overruled':
      return change(trust, { confirmation: { type: 'overruled' } }, recordContest(event.isAboutContents));
    // Rule: such a state stays overruled until a peer's snapshot is loaded.
    // Why it matters: its digest may match, and a replay may begin with a snapshot that is already wrong.
    case 'service-overruled':
      return change(trust, { confirmation: { type: 'overruled' } }, [
        write('state-overruled', true),
        ...recordContest(false),
      ]);
    case 'matched-leader':
      if (confirmation.type !== 'unconfirmed' || event.slot < confirmation.through) return stay(trust);
      return change(trust, { confirmation: CONFIRMED });
    case 'matched-majority':
      return onMatchedMajority(trust, event.slot, event.hasContents);
    case 'agreed':
      return onAgreed(trust, event.slot, event.index);

    // A peer's snapshot
    // Rule: a state that was installed from a peer is a copy until a majority has agreed on it.
    // Why it matters: otherwise a wrong state and its copy would outvote the only right one.
    // Persists: that the state is a copy, before the snapshot replaces the old state.
    case 'copy-begun':
      return changeAfter(write('state-copied', true), trust, { isCopy: true });
    // After a crash, nothing but the flag would show that these slots must be deleted. (L14 of WAL.md)
    case 'log-diverged':
      return changeAfter(write('log-diverged', true), trust, { logDivergedThrough: event.through });
    case 'snapshot-stored':
      return change(trust, { unloadedSnapshot: event.slot });
    case 'snapshot-loaded':
      return onSnapshotLoaded(trust, event);
    case 'diverged-log-deleted':
      return changeAfter(write('log-diverged', false), trust, { logDivergedThrough: null });

    // Chaos testing
    case 'learner-killed':
      return change(trust, { isLearnerDown: true });
    case 'learner-restored':
      return change(trust, { isLearnerDown: false });
  }
}

/**
 * The repair of a failure always starts with a reload, which reopens the store: after a failed write, no other write
 * succeeds, not even that of a snapshot. If the state fails on probation, a peer's snapshot is preferred afterward.
 */
function onFailed(trust: StateTrust, error: Error, hasPeer: boolean): Transition {
  if (trust.health.type !== 'trusted') return stay(trust);
  const health: Health = {
    type: 'distrusted',
    reason: `the state failed: ${error.message}`,
    isBug: error instanceof ApplyError,
    divergence: null,
    repair: { type: 'reload', trustsReload: !(trust.health.probationTicks > 0 && hasPeer) },
  };
  if (!(error instanceof ApplyError)) return change(trust, { health });
  const earlier = trust.applyFailure;
  const attempts = earlier?.error.failure.slot === error.failure.slot ? earlier.attempts + 1 : 1;
  const effects: TrustEffect[] = attempts === STUCK_ATTEMPTS ? [{ type: 'report-stuck', error }] : [];
  return change(trust, { health, applyFailure: { error, attempts } }, effects);
}

/**
 * Chooses the next repair, in case the reload was not enough. That is a peer's snapshot, because damage on the disk
 * persists. Only a failed state with no peer to ask is reloaded again.
 */
function onReloadEnded(trust: StateTrust, hasPeer: boolean): Transition {
  const { health } = trust;
  if (health.type === 'trusted' || health.repair.type !== 'reloading') return stay(trust);
  const mustRetryLocally = health.divergence === null && !hasPeer;
  return repairBy(trust, mustRetryLocally ? { type: 'reload', trustsReload: true } : FETCH);
}

/**
 * A failed state falls back to a reload. All replicas may have failed at once, because their disks were full, and then
 * none has a snapshot until one of them reloads its own state. A diverged state can only fetch again, after reopening
 * the store if the installation failed.
 */
function onNoSnapshot(trust: StateTrust, whileInstalling: boolean): Transition {
  const { health } = trust;
  if (health.type === 'trusted') return stay(trust);
  if (health.divergence !== null)
    return repairBy(trust, whileInstalling ? { type: 'reload', trustsReload: false } : FETCH);
  return health.repair.type === 'fetch'
    ? repairBy(trust, { type: 'reload', trustsReload: true })
    : stay(trust);
}

/** Persists: both that there is a contest, and that it is about the contents. */
function onContested(trust: StateTrust, contest: Contest): Transition {
  const { confirmation } = trust;
  const writes = recordContest(contest.isAboutContents);
  if (confirmation.type === 'overruled') return stay(trust);
  if (confirmation.type === 'contested') {
    if (!contest.isAboutContents || confirmation.contest.isAboutContents) return stay(trust);
    const widened = { ...confirmation.contest, isAboutContents: true };
    return change(trust, { confirmation: { ...confirmation, contest: widened } }, writes);
  }
  const through = Math.max(confirmation.type === 'unconfirmed' ? confirmation.through : 0, contest.slot);
  return change(trust, { confirmation: { type: 'contested', contest, through } }, [
    { type: 'report-contest', slot: contest.slot },
    ...writes,
  ]);
}

/**
 * Rule: a contest ends only when this state matches a majority's in all that is disputed.
 * Why it matters: the replica that differs may leave, and a hash of the contents may fail or be dropped from the program.
 *   The remaining digests then agree, although the states still differ.
 */
function onMatchedMajority(trust: StateTrust, slot: Slot, hasContents: boolean): Transition {
  const { confirmation } = trust;
  if (confirmation.type !== 'contested') return transition(trust, { type: 'matched-leader', slot });
  if (slot < confirmation.through || (confirmation.contest.isAboutContents && !hasContents))
    return stay(trust);
  return change(trust, { confirmation: CONFIRMED }, CLEAR_CONTEST);
}

function onAgreed(trust: StateTrust, slot: Slot, index: number): Transition {
  const agreedThrough = Math.max(trust.agreedThrough, slot);
  const agreedIndex = Math.max(trust.agreedIndex, index);
  const effects = trust.isCopy ? [write('state-copied', false)] : [];
  return change(trust, { agreedThrough, agreedIndex, isCopy: false }, effects);
}

/**
 * The snapshot ends a divergence. But the log above it is still this replica's own, so a comparison must cover that
 * log. A contest goes on, because the snapshot may be a copy of either side.
 */
function onSnapshotLoaded(
  trust: StateTrust,
  { slot, isAgreed, chosenThrough: through }: Extract<TrustEvent, { type: 'snapshot-loaded' }>,
): Transition {
  const replaced = { ...trust, agreedThrough: 0, unloadedSnapshot: null };
  const { next, effects } = isAgreed ? onAgreed(replaced, slot, 0) : stay(replaced);
  if (trust.health.type === 'trusted' || trust.health.divergence === null) return { next, effects };
  const health = { ...trust.health, divergence: null };
  if (trust.confirmation.type === 'contested')
    return change(next, { health, confirmation: { ...trust.confirmation, through } }, effects);
  return change(next, { health, confirmation: { type: 'unconfirmed', through } }, [
    ...effects,
    ...CLEAR_CONTEST,
    write('state-overruled', false),
  ]);
}

/** In this order, a crash never leaves a contest that seems to be about less than it is. */
function recordContest(isAboutContents: boolean): FlagWrite[] {
  const contested = write('state-contested', true);
  return isAboutContents ? [write('contents-contested', true), contested] : [contested];
}

function write(flag: StateFlag, value: boolean): FlagWrite {
  return { type: 'write-flag', flag, value };
}

function stay(trust: StateTrust): Transition {
  return { next: trust, effects: [] };
}

function change(
  trust: StateTrust,
  changes: Partial<StateTrust>,
  effects: readonly TrustEffect[] = [],
): Transition {
  return { next: { ...trust, ...changes }, effects };
}

function changeAfter(prerequisite: FlagWrite, trust: StateTrust, changes: Partial<StateTrust>): Transition {
  return { prerequisite, ...change(trust, changes) };
}

function repairBy(trust: StateTrust, repair: StateRepair): Transition {
  const { health } = trust;
  return health.type === 'trusted' ? stay(trust) : change(trust, { health: { ...health, repair } });
}
