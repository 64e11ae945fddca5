/**
 * Maintains a replicated object: an application-defined state machine, of which each process has an instance that
 * applies a shared log of commands (replicated.ts). Maintenance means taking snapshots, trimming the log, and raising
 * the version of the application's apply() function. To take a snapshot, an instance appends a snapshot marker to the
 * log, and saves its state when it reaches that entry. The other instances remember their own state at the marker. Any
 * instance may safely do all of it at any time; to save work, only the instance that joined first does. Every instance
 * verifies its state against the snapshots.
 *
 * Versions. Rule: a version takes effect at one log entry, which is written only if all running instances support that
 * version.
 * Why it is safe: the entry is written on the condition that no instance has joined since the instances were read. An
 *   instance that joins later, or resumes after a pause, reaches the entry in log order, and stops there if it does not
 *   support the version.
 *
 * Snapshots. Rule: the manifest points to a complete snapshot, and every entry after it is in the log.
 * Why it holds: the manifest is written after the snapshot's parts, and only replaces an older manifest that already
 *   existed. Entries and older snapshots are deleted after that.
 * The test that catches a violation: snapshotter.test.ts.
 */
import { sortableDigits, type TxnParts } from '@kvd/protocol';
import type { Entry } from '../entry.js';
import type { Membership } from '../groups/membership.js';
import type { Mirror } from '../mirror/mirror.js';
import type { ClientContext } from '../client-context.js';
import { compare, op } from '../txn.js';
import { hashOf, type ObjectStateMachine, type ObjectCheckpoint } from './machine.js';
import type { SnapshotManifest, ObjectKeys } from './object-keys.js';
import { deleteSnapshots, writeSnapshot } from './snapshots.js';

/**
 * A snapshot is due after this many entries, or once the new entries are as large as the last snapshot and at least
 * BYTES_MIN.
 */
const SNAPSHOT_INTERVAL_ENTRIES = 1_000;
const BYTES_MIN = 1024 * 1024;
/** The number of snapshot markers that are remembered. A marker whose writer died never gets a snapshot. */
const MARKERS_MAX = 4;
const TIMEOUT_MS = 60_000;

interface LogUsage {
  readonly entries: number;
  readonly bytes: number;
}

const lowest = (numbers: readonly number[]): number =>
  numbers.reduce((a, b) => Math.min(a, b), Number.POSITIVE_INFINITY);

export class ObjectSnapshotter {
  /** For each recent marker, by log index: this instance's state and the value of `total` at that position. */
  private readonly markers = new Map<
    number,
    { readonly checkpoint: ObjectCheckpoint; readonly counted: LogUsage }
  >();
  /** Entries that this instance has applied. */
  private total: LogUsage = { entries: 0, bytes: 0 };
  /** The part of `total` that the current snapshot includes. */
  private saved: LogUsage = { entries: 0, bytes: 0 };
  private isSaving = false;
  private isRaising = false;

  constructor(
    private readonly context: ClientContext,
    private readonly keys: ObjectKeys,
    /** This instance's registration. */
    private readonly membership: Membership,
    /**
     * A watch-backed cache of all registrations: one leased key per instance, holding the highest version it supports.
     */
    private readonly instances: Mirror,
    /** A watch-backed cache of the log's entries and of the manifest key. */
    private readonly log: Mirror,
  ) {}

  /**
   * The running instances. A key without a lease is no running instance: it is the join marker, or was recreated by a
   * restore.
   */
  private get running(): readonly Entry[] {
    return this.instances.entries().filter(({ lease }) => lease !== 0);
  }

  /** True if this instance is the one that joined first. */
  private get isOldestInstance(): boolean {
    if (this.instances.signal.aborted) return false;
    const first = lowest(this.running.map(({ createRevision }) => createRevision));
    return this.instances.get(this.keys.instances + this.membership.id)?.createRevision === first;
  }

  /** The highest version that all instances support. */
  get commonVersion(): number {
    return lowest(this.running.map((entry) => Number(entry.text())));
  }

  /**
   * A condition that holds if no instance has joined since `instances` was read. Every join rewrites the key
   * `joinMarker`.
   */
  get noInstanceJoined() {
    const { joinMarker } = this.keys;
    return compare.modRevision(joinMarker, '=', this.instances.get(joinMarker)?.modRevision ?? 0);
  }

  /** Activates a higher version if all instances support one. Never rejects. */
  async raiseVersion(currentVersion: number): Promise<void> {
    if (this.isRaising || !this.isOldestInstance) return;
    const version = this.commonVersion;
    if (!(version > currentVersion) || !Number.isFinite(version)) return;
    this.isRaising = true;
    const success = [this.keys.append({ type: 'version', version })];
    await this.transact({ compares: [this.noInstanceJoined], success });
    this.isRaising = false;
  }

  /** Counts an applied entry. */
  countAppliedEntry(bytes: number): void {
    this.total = { entries: this.total.entries + 1, bytes: this.total.bytes + bytes };
  }

  /** Begins a snapshot when one is due. */
  async saveIfDue(manifest: SnapshotManifest): Promise<void> {
    const entries = this.total.entries - this.saved.entries;
    const bytes = this.total.bytes - this.saved.bytes;
    if (this.isSaving) return;
    if (entries < SNAPSHOT_INTERVAL_ENTRIES && bytes < Math.max(BYTES_MIN, manifest.bytes)) return;
    if (!this.isOldestInstance) return;
    this.isSaving = true;
    const success = [this.keys.append({ type: 'mark', writer: this.membership.id })];
    if (!(await this.transact({ compares: [], success }))) this.isSaving = false;
  }

  /** Handles log entry `logIndex`, which is a snapshot marker. */
  onSnapshotMarker(logIndex: number, writer: string, machine: ObjectStateMachine): void {
    const { checkpoint } = machine;
    this.markers.set(logIndex, { checkpoint, counted: this.total });
    const [oldest] = this.markers.keys();
    if (this.markers.size > MARKERS_MAX && oldest !== undefined) this.markers.delete(oldest);
    if (writer === this.membership.id) void this.save(logIndex, checkpoint, machine.toText());
  }

  /**
   * Called when this instance has loaded the current snapshot. It may thereby have skipped a marker of its own, so it
   * must stop waiting for that marker.
   */
  onSnapshotLoaded(): void {
    this.saved = this.total;
    this.isSaving = false;
  }

  /** Records a new current snapshot. Returns false if this instance had a different state at that log position. */
  verifyManifest(manifest: SnapshotManifest): boolean {
    const marker = this.markers.get(manifest.through);
    for (const logIndex of this.markers.keys())
      if (logIndex <= manifest.through) this.markers.delete(logIndex);
    if (marker === undefined) return true;
    this.saved = marker.counted;
    return hashOf(marker.checkpoint) === manifest.hash;
  }

  private async save(through: number, checkpoint: ObjectCheckpoint, text: string): Promise<void> {
    const { context, keys, log } = this;
    const id = keys.newSnapshotId(through);
    try {
      const before = log.get(keys.manifest);
      // While this instance was partitioned, another instance may have taken a newer snapshot and trimmed the log up to
      // it.
      if (before === undefined || (JSON.parse(before.text()) as SnapshotManifest).through >= through) return;
      const size = await writeSnapshot(context, keys, id, text, { timeoutMs: TIMEOUT_MS });
      const manifest: SnapshotManifest = { id, through, ...size, hash: hashOf(checkpoint) };
      const isManifestUpdated = await this.transact({
        compares: [compare.modRevision(keys.manifest, '=', before.modRevision)],
        success: [op.put(keys.manifest, JSON.stringify(manifest))],
      });
      if (isManifestUpdated) await this.trim(id, through);
      // If the outcome is unknown, the manifest may point to this snapshot.
      else if (isManifestUpdated === false) await deleteSnapshots(context, keys, { only: id });
    } catch {
      // The next snapshot deletes what is left of this one.
    } finally {
      this.isSaving = false;
    }
  }

  private async trim(id: string, through: number): Promise<void> {
    const { context, keys } = this;
    await deleteSnapshots(context, keys, { before: id });
    const old = { from: keys.log + sortableDigits(0), to: keys.log + sortableDigits(through + 1) };
    await context.writes.deleteRange(old, { inParts: true, timeoutMs: TIMEOUT_MS });
  }

  /**
   * Returns whether the conditions held, or null if the request failed. There is no retry here: the snapshot or version
   * change is attempted again the next time it is due.
   */
  private async transact(parts: Pick<TxnParts, 'compares' | 'success'>): Promise<boolean | null> {
    try {
      const options = { timeoutMs: TIMEOUT_MS };
      return (await this.context.writes.transact({ ...parts, failure: [] }, options)).succeeded;
    } catch {
      return null;
    }
  }
}
