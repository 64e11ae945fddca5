/**
 * Maintains a replicated object: an application-defined state machine, of which each process has an instance that
 * applies a shared log of commands (replicated.ts). Maintenance means taking snapshots, trimming the log, and raising
 * the version of the application's apply() function. Any instance may safely do this at any time; to save work, only
 * the instance that joined first does.
 *
 * - A snapshot is the serialized state, split over several keys (its parts).
 * - The manifest is one key that points to the current snapshot. It holds the index of the last log entry that the
 *   snapshot includes (`through`), and a hash of the state.
 * - A snapshot marker is a log entry of type 'mark' that names one instance as its `writer`. When the writer applies
 *   that entry, it saves its state as a snapshot. Every instance hashes its own state at that entry, and later
 *   compares it with the hash in the manifest, to detect an apply() that is not deterministic.
 *
 * Versions. Rule: a version takes effect at one log entry, which is written only if all running instances support that
 * version.
 * Why it is safe: the entry is written on the condition that no instance has joined since the instances were read. An
 *   instance that joins later, or resumes after a pause, reaches the entry in log order, and stops there if it does not
 *   support the version.
 *
 * Old rules. A version entry is followed by a snapshot, so that later programs need not replay what precedes it. If the
 *   writer dies first, the next oldest instance takes that snapshot. Until then, `oldestVersion` stops a program that has
 *   dropped the old rules. Any other program must reproduce the state hash in the version entry.
 *
 * Snapshots. Rule: the manifest points to a complete snapshot, and every entry after it is in the log.
 * Why it holds: the manifest is written after the snapshot's parts, and only replaces an older manifest that already
 *   existed. Entries and older snapshots are deleted after that.
 * The test that catches a violation: snapshotter.test.ts.
 */
import { sortableDigits, type TxnParts } from '@kvd/store-protocol';
import { setTimeout } from '@kvd/socket';
import type { Entry } from '../entry.js';
import type { Membership } from '../groups/membership.js';
import type { Mirror } from '../mirror/mirror.js';
import type { ClientContext } from '../client-context.js';
import { TIMER_MS_MAX } from '../timeouts.js';
import { compare, op } from '../txn.js';
import type { ObjectStateMachine, SerializedMachine } from './machine.js';
import type { SnapshotManifest, ObjectKeys } from './object-keys.js';
import { deleteSnapshots, writeSnapshot } from './snapshots.js';

/**
 * A snapshot is due after this many entries, or once the new entries are as large as the last snapshot and at least
 * SNAPSHOT_INTERVAL_BYTES_MIN.
 */
const SNAPSHOT_INTERVAL_ENTRIES = 1_000;
const SNAPSHOT_INTERVAL_BYTES_MIN = 1024 * 1024;
/**
 * In either case the new entries must have this fraction of the last snapshot's size, so that the cost of snapshots per
 * command does not grow with the state.
 */
const SNAPSHOT_LOG_FRACTION_MIN = 0.25;
/** The first delay before the snapshot after a version entry is tried again. It doubles with each failure. */
const UPGRADE_RETRY_MS = 100;
/** The number of snapshot markers that are remembered. A marker whose writer died never gets a snapshot. */
const SNAPSHOT_MARKERS_MAX = 4;
const REQUEST_TIMEOUT_MS = 60_000;

/** An amount of log: a number of entries, and the total size of their values. */
interface LogUsage {
  readonly entries: number;
  readonly bytes: number;
}

/** What this instance remembers of the moment when it applied a snapshot marker. */
interface StateAtMarker {
  readonly hash: string;
  readonly appliedUsage: LogUsage;
}

/** 'unknown': the request failed, so the transaction may or may not have been applied. */
type TxnOutcome = 'succeeded' | 'compare-failed' | 'unknown';

/** Infinity for an empty list. */
const lowest = (numbers: readonly number[]): number =>
  numbers.reduce((a, b) => Math.min(a, b), Number.POSITIVE_INFINITY);

export class ObjectSnapshotter {
  /** This instance's state at each recent snapshot marker, by log index. */
  private readonly stateAtMarkers = new Map<number, StateAtMarker>();
  /** All entries that this instance has applied since it started. */
  private appliedUsage: LogUsage = { entries: 0, bytes: 0 };
  /** The part of `appliedUsage` that the current snapshot includes. */
  private snapshottedUsage: LogUsage = { entries: 0, bytes: 0 };
  /** True from when this instance appends a snapshot marker until its snapshot is saved or given up. */
  private isSaving = false;
  private raisingVersion: Promise<void> | null = null;
  /** The last version entry that was applied. `isMine`: this instance takes its snapshot even if it is not the oldest. */
  private upgrade = { logIndex: 0, isMine: false, failures: 0 };
  /** Resolves when the snapshot after a version entry has been saved or given up. */
  upgradeSaved: Promise<void> = Promise.resolve();
  /** True while that snapshot is being saved, or waits for its next attempt. */
  private isSavingUpgrade = false;

  constructor(
    private readonly context: ClientContext,
    private readonly keys: ObjectKeys,
    /** This instance's registration: its own key in `instances`. */
    private readonly membership: Membership,
    /**
     * A watch-backed cache of all registrations: one leased key per instance, holding the highest version it supports.
     */
    private readonly instances: Mirror,
    /** A watch-backed cache of the log's entries and of the manifest key. */
    private readonly log: Mirror,
  ) {}

  /**
   * The registrations of the running instances. Keys without a lease are skipped: they are `keys.joinMarker` (see
   * `noInstanceJoined`), or registrations that a restore from backup recreated.
   */
  private get runningInstances(): readonly Entry[] {
    return this.instances.entries().filter(({ lease }) => lease !== 0);
  }

  /** True if this instance is the one that joined first. */
  get isOldestInstance(): boolean {
    if (this.instances.signal.aborted) return false;
    const oldestCreateRevision = lowest(this.runningInstances.map(({ createRevision }) => createRevision));
    return (
      this.instances.get(this.keys.instances + this.membership.id)?.createRevision === oldestCreateRevision
    );
  }

  /** The highest version that all instances support. */
  get commonVersion(): number {
    return lowest(this.runningInstances.map((entry) => Number(entry.text())));
  }

  /**
   * A transaction compare that holds if no instance has joined since `instances` was read. Every join rewrites the key
   * `keys.joinMarker` (which is unrelated to snapshot markers), so its mod revision changes. An absent key has mod
   * revision 0.
   */
  get noInstanceJoined() {
    const { joinMarker } = this.keys;
    return compare.modRevision(joinMarker, '=', this.instances.get(joinMarker)?.modRevision ?? 0);
  }

  /** Activates a higher version if all instances support one. `machine` is at log index `through`. Never rejects. */
  async raiseVersion(machine: ObjectStateMachine, through: number): Promise<void> {
    if (this.raisingVersion !== null) return this.raisingVersion;
    const version = this.commonVersion;
    if (!(version > machine.checkpoint.version) || !Number.isFinite(version)) return;
    const success = [
      this.keys.append({ type: 'version', version, before: { through, hash: machine.hash() } }),
    ];
    this.raisingVersion = this.tryTransact({ compares: [this.noInstanceJoined], success }).then(() => {
      this.raisingVersion = null;
    });
    return this.raisingVersion;
  }

  /** Records that a version took effect at `logIndex`. */
  onVersion(logIndex: number, isMine: boolean): void {
    this.upgrade = { logIndex, isMine, failures: 0 };
  }

  /**
   * Saves `machine`, which is at log index `through`, if the current snapshot is older than the version in effect. It
   * needs no marker, so it can finish while the instance closes. `recheck` is called when another attempt may be due.
   */
  saveAfterUpgrade(
    manifest: SnapshotManifest,
    machine: ObjectStateMachine,
    through: number,
    recheck: () => void,
  ): void {
    const { upgrade } = this;
    if (upgrade.logIndex <= manifest.through || this.isSavingUpgrade) return;
    if (!upgrade.isMine && !this.isOldestInstance) return;
    this.isSavingUpgrade = true;
    const snapshot = machine.serialize();
    this.remember(through, snapshot.hash);
    const next = (): void => {
      this.isSavingUpgrade = false;
      recheck();
    };
    this.upgradeSaved = this.saveSnapshot(through, snapshot).then((isSaved) => {
      if (isSaved) {
        upgrade.logIndex = 0;
        next();
      } else setTimeout(next, Math.min(UPGRADE_RETRY_MS * 2 ** upgrade.failures++, TIMER_MS_MAX)).unref();
    });
  }

  /** Counts an applied entry. */
  countAppliedEntry(bytes: number): void {
    this.appliedUsage = { entries: this.appliedUsage.entries + 1, bytes: this.appliedUsage.bytes + bytes };
  }

  /** Appends a snapshot marker if a snapshot is due. onSnapshotMarker() continues when the marker is applied. */
  async saveIfDue(manifest: SnapshotManifest): Promise<void> {
    const newEntries = this.appliedUsage.entries - this.snapshottedUsage.entries;
    const newBytes = this.appliedUsage.bytes - this.snapshottedUsage.bytes;
    if (this.isSaving || this.isSavingUpgrade || newBytes < manifest.bytes * SNAPSHOT_LOG_FRACTION_MIN)
      return;
    if (
      newEntries < SNAPSHOT_INTERVAL_ENTRIES &&
      newBytes < Math.max(SNAPSHOT_INTERVAL_BYTES_MIN, manifest.bytes)
    )
      return;
    if (!this.isOldestInstance) return;
    this.isSaving = true;
    const success = [this.keys.append({ type: 'mark', writer: this.membership.id })];
    if ((await this.tryTransact({ compares: [], success })) !== 'succeeded') this.isSaving = false;
  }

  /** Handles log entry `logIndex`, which is a snapshot marker. */
  onSnapshotMarker(logIndex: number, writer: string, machine: ObjectStateMachine): void {
    if (writer !== this.membership.id) return this.remember(logIndex, machine.hash());
    const snapshot = machine.serialize();
    this.remember(logIndex, snapshot.hash);
    void this.saveSnapshot(logIndex, snapshot).then(() => (this.isSaving = false));
  }

  private remember(logIndex: number, hash: string): void {
    this.stateAtMarkers.set(logIndex, { hash, appliedUsage: this.appliedUsage });
    const [oldestLogIndex] = this.stateAtMarkers.keys();
    if (this.stateAtMarkers.size > SNAPSHOT_MARKERS_MAX && oldestLogIndex !== undefined)
      this.stateAtMarkers.delete(oldestLogIndex);
  }

  /**
   * Called when this instance has loaded the current snapshot. Loading skips log entries, perhaps including a snapshot
   * marker that this instance appended, so the instance must stop waiting for that marker.
   */
  onSnapshotLoaded(): void {
    this.snapshottedUsage = this.appliedUsage;
    this.isSaving = false;
  }

  /** Records a new current snapshot. Returns false if this instance had a different state at that log position. */
  verifyManifest(manifest: SnapshotManifest): boolean {
    const stateAtMarker = this.stateAtMarkers.get(manifest.through);
    for (const logIndex of this.stateAtMarkers.keys())
      if (logIndex <= manifest.through) this.stateAtMarkers.delete(logIndex);
    // This instance never applied that marker, or has forgotten it, so there is nothing to compare.
    if (stateAtMarker === undefined) return true;
    this.snapshottedUsage = stateAtMarker.appliedUsage;
    return stateAtMarker.hash === manifest.hash;
  }

  /**
   * Writes the snapshot, points the manifest to it with a compare-and-swap, and trims the log. Returns whether all of
   * that succeeded. Never rejects.
   */
  private async saveSnapshot(lastIncludedIndex: number, { text, hash }: SerializedMachine): Promise<boolean> {
    const { context, keys, log } = this;
    const id = keys.newSnapshotId(lastIncludedIndex);
    try {
      const previousManifest = log.get(keys.manifest);
      // While this instance was partitioned, another instance may have taken a newer snapshot and trimmed the log up to
      // it.
      if (
        previousManifest === undefined ||
        (JSON.parse(previousManifest.text()) as SnapshotManifest).through >= lastIncludedIndex
      )
        return false;
      const size = await writeSnapshot(context, keys, id, text, { timeoutMs: REQUEST_TIMEOUT_MS });
      const manifest: SnapshotManifest = {
        id,
        through: lastIncludedIndex,
        ...size,
        hash,
      };
      const outcome = await this.tryTransact({
        compares: [compare.modRevision(keys.manifest, '=', previousManifest.modRevision)],
        success: [op.put(keys.manifest, JSON.stringify(manifest))],
      });
      if (outcome === 'succeeded') await this.trim(id, lastIncludedIndex);
      // If the outcome is unknown, the manifest may point to this snapshot, so the snapshot must stay.
      else if (outcome === 'compare-failed') await deleteSnapshots(context, keys, { only: id });
      return outcome === 'succeeded';
    } catch {
      // The next snapshot deletes what is left of this one.
      return false;
    }
  }

  /** Deletes the snapshots older than snapshot `id`, and the log entries that it includes. */
  private async trim(id: string, lastIncludedIndex: number): Promise<void> {
    const { context, keys } = this;
    await deleteSnapshots(context, keys, { before: id });
    const includedEntries = {
      from: keys.log + sortableDigits(0),
      to: keys.log + sortableDigits(lastIncludedIndex + 1),
    };
    await context.writes.deleteRange(includedEntries, { inParts: true, timeoutMs: REQUEST_TIMEOUT_MS });
  }

  /**
   * Commits a transaction, and never rejects. There is no retry here: the snapshot or version change is attempted again
   * the next time it is due.
   */
  private async tryTransact(parts: Pick<TxnParts, 'compares' | 'success'>): Promise<TxnOutcome> {
    try {
      const options = { timeoutMs: REQUEST_TIMEOUT_MS };
      const { succeeded } = await this.context.writes.transact({ ...parts, failure: [] }, options);
      return succeeded ? 'succeeded' : 'compare-failed';
    } catch {
      return 'unknown';
    }
  }
}
