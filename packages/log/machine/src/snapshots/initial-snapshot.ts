/**
 * The snapshot of index 0, from which the state is rebuilt until there is a regular snapshot.
 *
 * - A machine in memory is restored from it at every start. A program that opens its log again may still have the state of
 *   the last time in its variables, and a replay on top of that would apply every command twice.
 * - A machine with storage of its own is restored from it if its index is in doubt. If the file is damaged then, that machine
 *   waits for a peer's snapshot.
 * - Only an initial member captures it, and continues only if its state becomes the cluster's (founding.ts). Any other replica
 *   needs a peer's regular snapshot.
 *
 * The file has the format of a snapshot, and only the version of its head is used. The log is not truncated for it.
 */
import { messageOf } from '@kvd/protocol';
import { isDamage } from '@kvd/storage';
import type { SnapshotChunks } from '../machine.js';
import { writeFile } from '../files/whole-files.js';
import { MachineError } from '../driver/machine-driver.js';
import { FIRST_VERSION } from '../driver/migrations.js';
import { EMPTY_HEAD, Metadata } from '../metadata/metadata.js';
import {
  blocksIn,
  capture,
  metadataIn,
  readBlocks,
  type SnapshotSummary,
  summaryOf,
} from './snapshot-file.js';
import type { SnapshotLoader } from './snapshot-loader.js';
import type { SnapshotWriter } from './snapshot-writer.js';
import type { StateParts } from './state-parts.js';

export const INITIAL_SNAPSHOT = 'initial-snapshot';
/** Marks the file as a state that the cluster has not chosen. The file is kept, because it may be the only copy of that data. */
export const INITIAL_STATE_REPLACED = 'initial-state-replaced';
/** The state before the migration with which a new cluster begins, until the initial snapshot has the one after it. */
const UNMIGRATED_SNAPSHOT = 'unmigrated-snapshot';
/** Marks a directory that was created under the rule above. In an older one, a replica continues from its own initial state. */
const SHARES_INITIAL_STATE = 'shares-initial-state';

export class InitialSnapshot {
  /** True until the machine's chunks have been read. Its next snapshot may reuse their source, such as a file. */
  isWriting = false;
  /** Those that the entry `initial-state` names, if this state has been built from the log's beginning. */
  founders: readonly number[] | null = null;
  /** True if the file is damaged, and without it, the log could rebuild a machine whose storage is in its initial state. */
  isOnlyDamage = false;
  /** True while the machine is in its own initial state, of which there is no snapshot. */
  private isWanted = false;
  private sharesInitialState = false;
  /** True while the replica has stopped before the entry `initial-state`. */
  private isExcluded = false;
  private knownSummary: SnapshotSummary | 'reading' | null = null;

  constructor(
    private readonly parts: StateParts,
    private readonly loader: Pick<SnapshotLoader, 'restore'>,
    private readonly writer: Pick<SnapshotWriter, 'abandoned' | 'error'>,
  ) {}

  /**
   * Called at a start without a regular snapshot. Restores the file if necessary, or else takes the machine to be in its
   * initial state. `isLagging`: durableIndex() precedes an accepted command. `mayRebuild`: the log can replace a machine's own storage.
   * @throws MachineError, KvdError KVD_BAD_REQUEST
   */
  async open({ isLagging, mayRebuild }: { isLagging: boolean; mayRebuild: boolean }): Promise<void> {
    const { ports, driver } = this.parts;
    const names = await ports.files.list();
    const isNew = ports.log.recovered.chosenThrough === 0;
    if (isNew && !names.includes(SHARES_INITIAL_STATE))
      await writeFile(ports.files, SHARES_INITIAL_STATE, []);
    this.sharesInitialState = isNew || names.includes(SHARES_INITIAL_STATE);

    const isInDoubt = isLagging || driver.isRestoring || driver.mayMigrateFirstState;
    const needsRestore = !driver.hasOwnStorage || (isInDoubt && mayRebuild);
    if (names.includes(INITIAL_SNAPSHOT) && (!needsRestore || (await this.restoreFile(INITIAL_SNAPSHOT))))
      return;
    // The storage may have been migrated or have commands, and nothing here can undo that. Only a peer's snapshot can.
    if (names.includes(INITIAL_SNAPSHOT) && driver.hasOwnStorage) {
      this.isOnlyDamage = driver.index === 0 && this.parts.guard.base === 'nothing';
      return driver.distrust();
    }
    // Nothing can take such storage back to the index that it reports.
    if (isLagging && driver.index > 0) return driver.distrust();
    driver.requireUnused();
    this.isWanted = true;
    if (!driver.hasOwnStorage) return;
    // Such a machine gets only slots that are on disk, so it has not been migrated while the log is new. Later, the file is
    // missing if the earlier programs had no migration. An older directory never had it, so it may be migrated.
    if (!isNew && names.includes(UNMIGRATED_SNAPSHOT)) {
      if (needsRestore) await this.restoreFile(UNMIGRATED_SNAPSHOT);
    } else if (this.sharesInitialState && driver.mayMigrateFirstState) await this.saveUnmigrated();
  }

  /** True while this replica must apply nothing, because it lacks the cluster's initial state. */
  get isAwaited(): boolean {
    if (!this.isWanted || !this.sharesInitialState) return this.isExcluded;
    const { driver, guard, appliedThrough, version } = this.parts;
    return driver.index === 0 && version === 0 && appliedThrough > 0 && !guard.isInitialMember;
  }

  /** Returns true if the machine has the state of these founders. One with a command has had it. Otherwise the slot stays unfinished. */
  onFounders(founders: readonly number[]): boolean {
    const { driver, guard, ports, queue } = this.parts;
    const isFounder = guard.isInitialMember && founders.includes(ports.log.recovered.identity.replicaId);
    this.founders = founders;
    if (isFounder || driver.index !== 0) return true;
    if (this.isExcluded) return false;
    this.isExcluded = true;
    void queue.run(() => writeFile(ports.files, INITIAL_STATE_REPLACED, []));
    ports.onWarning?.(
      `the machine's first snapshot() differs from that of replica ${founders.join(' and ')}, whose state the new cluster begins with, and replaces this one. The file kvd-log/snapshots/${INITIAL_SNAPSHOT} keeps the former state`,
    );
    return false;
  }

  onLoaded(): void {
    this.founders = null;
    this.isExcluded = false;
  }

  /**
   * Describes the file, or is null until that is known. A file that cannot be read equals no other. But if snapshot() fails
   * at all founders, none could send its state, so they must count as equal.
   */
  summary(): SnapshotSummary | null {
    const { files, log } = this.parts.ports;
    if (this.knownSummary === null && !this.isWriting) {
      const checksum = this.writer.error === '' ? 2 ** 32 + log.recovered.identity.replicaId : 0;
      this.knownSummary = 'reading';
      void summaryOf(blocksIn(files, INITIAL_SNAPSHOT))
        .catch(() => ({ checksum, hash: '', bytes: 0 }))
        .then((summary) => (this.knownSummary = summary));
    }
    return this.knownSummary === 'reading' ? null : this.knownSummary;
  }

  /** A snapshot() that needs the migrated shape fails here, which stops nothing. */
  private async saveUnmigrated(): Promise<void> {
    const { driver } = this.parts;
    try {
      const chunks = driver.snapshotChunks({ index: 0, version: FIRST_VERSION });
      const snapshot = { chunks, hash: null, unpublished: [] };
      const { blocks, release } = capture(metadataAt(FIRST_VERSION), snapshot, driver.abandoned.signal);
      await writeFile(this.parts.ports.files, UNMIGRATED_SNAPSHOT, blocks).finally(release);
    } catch (error) {
      driver.abandoned.signal.throwIfAborted();
      this.parts.ports.trace.event('error', 'snapshot-write-failed', { error: messageOf(error) });
    }
  }

  private async restoreFile(name: string): Promise<boolean> {
    const { ports, driver, guard } = this.parts;
    await using file = await ports.files.open(name);
    try {
      const { metadata, end } = await metadataIn(readBlocks(file));
      const { head } = metadata;
      driver.requireVersion(head.version);
      // The program may no longer read that format, and will not replay the commands of that version (replay-guard.ts).
      if (guard.base === 'damaged-snapshot' && head.version < driver.version) return false;
      await this.loader.restore(file, end, metadata);
      return true;
    } catch (error) {
      if (!isDamage(error)) throw error;
      ports.trace.event('warn', 'file-damaged', { reason: `the file ${name} is damaged: ${error.message}` });
      return false;
    }
  }

  /** Called where a version has taken effect. The first one precedes all commands. A failure stops nothing. */
  async capture(version: number): Promise<void> {
    const { ports, driver, queue, schedule } = this.parts;
    const isDue = this.isWanted && driver.index === 0;
    this.isWanted = false;
    if (!isDue) return;
    try {
      const snapshot = { ...driver.snapshot({ index: 0, version }), unpublished: [] };
      const { signal } = this.writer.abandoned;
      const captured = capture(metadataAt(version), snapshot, signal, this.chunkCheckOf(snapshot.chunks));
      this.isWriting = true;
      await queue.run(async () => {
        await writeFile(ports.files, INITIAL_SNAPSHOT, captured.blocks).finally(captured.release);
        if (driver.hasOwnStorage && driver.hasMigrations) await ports.files.remove(UNMIGRATED_SNAPSHOT);
      });
    } catch (error) {
      ports.trace.event('error', 'snapshot-write-failed', { error: messageOf(error) });
      if (queue.isClosed || !(error instanceof MachineError)) return;
      // The next snapshot may be days away, so this is the moment to reveal a snapshot() that cannot work. A regular one is retried.
      this.writer.error = error.message;
      schedule.onFailure();
      ports.onWarning?.(
        `${error.message}. Until it works, the log is not truncated, and no backup can be taken`,
      );
    } finally {
      this.isWriting = false;
    }
  }

  /**
   * A close is when this snapshot is needed, so unlike a regular one it is completed if that does not mean waiting for the
   * machine. A close ends only asynchronous chunks that were already being read.
   */
  private chunkCheckOf(chunks: SnapshotChunks): () => void {
    const { queue } = this.parts;
    let endsAtClose = false;
    return () => {
      this.writer.abandoned.signal.throwIfAborted();
      endsAtClose ||= Symbol.asyncIterator in chunks && !queue.isClosed;
      if (endsAtClose) queue.checkWanted();
    };
  }
}

const metadataAt = (version: number): Metadata => new Metadata({ ...EMPTY_HEAD, version });
