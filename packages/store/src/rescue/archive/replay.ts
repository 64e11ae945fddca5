/**
 * Brings a state back: a base, and after it what the log did until the moment that is wanted. The state is compared with
 * what the replicas had, wherever the log tells that. Where it does not at the wanted moment itself, the log is
 * replayed on to the next such place. That is done in memory and then dropped.
 */
import type { Slot } from '@kvd/paxos';
import { ApplyError } from '@kvd/replica';
import { asPromise } from '../../as-promise.js';
import {
  applyOffline,
  BackgroundFlush,
  type Decoded,
  decodeSlot,
  DEFAULT_STATE_OPTIONS,
  type KvState,
  type Stamp,
  type StateHead,
} from '../../running/index.js';
import { BackupDecoder } from '../backup/backup-decoder.js';
import type { BackupHeader } from '../backup/backup-format.js';
import { type BackupBytes, type BackupProgress, snapshotIn } from '../backup/backup-source.js';
import { createState } from '../recover/copies.js';
import { ArchiveError } from '../../errors.js';
import { type ArchiveFolder, isMissing, type PartName } from './folder.js';
import { type LogItem, stampOf, type StateMark } from './log-format.js';
import { readPart } from './parts.js';
import type { Moment, Way } from './timeline.js';

const FLUSH_KEYS = 20_000;
const FLUSH_BYTES = 32 * 1024 * 1024;
/** The most bytes of the log that are replayed beyond the moment, only to compare. */
const BEYOND_BYTES_MAX = 32 * 1024 * 1024;

/** More than any slot makes. Commands are decoded twice only so near to the wanted revision. */
const NEAR_REVISIONS = 100_000;

type Entry = Extract<LogItem, { type: 'entry' }>;

export interface Replayed {
  /** The caller closes it. */
  readonly state: KvState;
  /** The last slot after which the state was found to equal that of the replicas; 0: none was compared. */
  readonly comparedThrough: Slot;
  /** The times of the batch that made its revision. Undefined: it is older than the base. */
  readonly changed: Stamp | undefined;
}

/**
 * Makes the state in `scratch`, a new folder.
 * @throws ArchiveError damaged, differs, out-of-range; BackupError: the base is damaged
 */
export async function replayArchive(
  folder: ArchiveFolder,
  way: Way,
  moment: Moment,
  scratch: string,
  onProgress?: BackupProgress,
): Promise<Replayed> {
  const state = await createState(scratch, { ...DEFAULT_STATE_OPTIONS, keepsHistory: false });
  try {
    await installBase(state, folder.read(way.base.name), way.base.slot, onProgress);
    const replay = new Replay(state, way, moment);
    await replay.run(itemsAfter(folder, way));
    return { state, comparedThrough: replay.comparedThrough, changed: replay.changed };
  } catch (error) {
    await asPromise<void>((done) => state.close(done));
    throw error;
  }
}

async function installBase(
  state: KvState,
  source: BackupBytes,
  slot: Slot,
  onProgress: BackupProgress | undefined,
): Promise<void> {
  // The backup's head is made for a new cluster. To replay the log, the state needs the revision and leader
  // of the old one.
  const headOf = ({ head, compactRevision, leader }: BackupHeader): StateHead => ({
    ...head,
    compactRevision,
    leader,
  });
  const installer = state.createInstaller();
  for await (const chunk of snapshotIn(source, new BackupDecoder(), headOf, onProgress))
    await asPromise<void>((done) => installer.write(chunk, done));
  await asPromise<void>((done) => installer.finish(slot, done));
}

async function* itemsAfter(folder: ArchiveFolder, { base, stretch }: Way): AsyncGenerator<LogItem> {
  let { parts }: { parts: readonly PartName[] } = stretch;
  let through = base.slot;
  while (through < stretch.lastSlot) {
    const part = parts.find(({ first, last }) => first <= through + 1 && last > through);
    if (part === undefined)
      throw new ArchiveError('damaged', `the log after slot ${through} was removed meanwhile`);
    try {
      for await (const item of readPart(folder, part)) {
        if ((item.type === 'entry' || item.type === 'state') && item.slot <= base.slot) continue;
        // A part that was joined with others is read from where the last one ended.
        if (item.type === 'entry' && item.slot <= through) continue;
        yield item;
        if (item.type === 'entry') through = item.slot;
      }
    } catch (error) {
      // `archive run` may have joined it with others.
      if (!isMissing(error)) throw error;
      ({ parts } = await folder.list());
    }
  }
}

class Replay {
  comparedThrough: Slot = 0;
  private changedBy: Entry | undefined;
  /** The version of the program whose states are compared. */
  private version = '';
  /** The slot in which the wanted revision was made. Only a part of it may count. */
  private last: Entry | null = null;
  private isThere = false;
  private beyondBytes = 0;
  private readonly flush: BackgroundFlush;

  constructor(
    private readonly state: KvState,
    private readonly way: Way,
    private readonly moment: Moment,
  ) {
    this.flush = new BackgroundFlush(state);
  }

  get changed(): Stamp | undefined {
    return this.changedBy && stampOf(this.changedBy.value);
  }

  async run(items: AsyncIterable<LogItem>): Promise<void> {
    const { state, moment } = this;
    let hasFailed = false;
    for await (const item of items) {
      if (item.type === 'origin') this.version = item.version;
      else if (item.type === 'state') {
        this.compare(item);
        if (this.isThere) break;
      } else if (item.type === 'entry') {
        if (!this.isThere && this.isLater(item)) await this.arrive();
        if (this.isThere) {
          this.beyondBytes += item.value.type === 'batch' ? item.value.bytes.length : 0;
          if (this.beyondBytes > BEYOND_BYTES_MAX) break;
        }
        hasFailed = !(await this.applyUnlessItFails(item));
        if (hasFailed) break;
      }
    }
    const { revision } = moment;
    if (revision !== undefined && state.revision < revision)
      throw new ArchiveError('out-of-range', `the archive ends at revision ${state.revision}`);
    // Drops what was applied in memory and not written.
    if (hasFailed || (state.appliedThrough > state.durableThrough && this.isThere))
      await asPromise<void>((done) => state.reload(done));
    if (this.last !== null) await applyOffline(state, this.last, revision);
    await this.flush.end();
  }

  /**
   * Returns false if apply fails on an entry beyond the moment, which is replayed only to compare states.
   * @throws ArchiveError apply-failed: the moment needs this entry
   */
  private async applyUnlessItFails(entry: Entry): Promise<boolean> {
    const { revision } = this.state;
    try {
      await this.apply(entry);
      return true;
    } catch (error) {
      if (!(error instanceof ApplyError)) throw error;
      if (this.isThere) return false;
      throw new ArchiveError(
        'apply-failed',
        `${error.message}. Revision ${revision} is the last one before that slot: restore it with --revision ${revision}, or use a release without this bug`,
      );
    }
  }

  private async apply(entry: Entry): Promise<void> {
    const { state, isThere } = this;
    const { revision = Number.POSITIVE_INFINITY } = this.moment;
    const { revision: before } = state;
    const mayReach = !isThere && mayMake(entry, revision - before);
    if (mayReach) await this.flush.end();
    await applyOffline(state, entry);
    if (!isThere && state.revision > before) this.changedBy = entry;
    if (mayReach && state.revision >= revision) {
      this.last = entry;
      this.isThere = true;
    } else if (!isThere) await this.flush.onApplied(FLUSH_KEYS, FLUSH_BYTES);
  }

  /** Is the state the wanted one before this entry? */
  private isLater(entry: Entry): boolean {
    const { revision = Number.POSITIVE_INFINITY, slot = Number.POSITIVE_INFINITY } = this.moment;
    return entry.slot > slot || this.state.revision >= revision;
  }

  private async arrive(): Promise<void> {
    this.isThere = true;
    await this.flush.end();
  }

  private compare({ slot, revision, stateHash }: StateMark): void {
    const { state, way, version } = this;
    if (slot !== state.appliedThrough) return;
    if (stateHash === state.stateHash && revision === state.revision) {
      this.comparedThrough = slot;
      return;
    }
    const made = version === way.base.version ? '' : `, and the base with ${way.base.version}`;
    throw new ArchiveError(
      'differs',
      `after slot ${slot} the state is not what the replicas had. They ran kvd ${version}${made}: restore with that version`,
    );
  }
}

/** May the entry make so many revisions? Each command makes one at most, but for the end of leases. */
function mayMake({ value }: Entry, revisions: number): boolean {
  if (value.type !== 'batch' || revisions > NEAR_REVISIONS) return false;
  let most = 0;
  for (const decoded of decodableCommands(value.bytes)) {
    const isEnd = decoded.type === 'plain' && decoded.command.type === 'expire-leases';
    most += isEnd ? decoded.command.leases.length : 1;
  }
  return most >= revisions;
}

/** None if decoding throws. Applying the entry then reports that failure. */
function decodableCommands(bytes: Uint8Array): readonly Decoded[] {
  try {
    return decodeSlot(bytes).commands;
  } catch {
    return [];
  }
}
