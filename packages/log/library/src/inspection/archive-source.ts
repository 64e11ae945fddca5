/**
 * Presents an archive to the inspection tools. It takes no lock, so the archiver may go on meanwhile: the source ends where
 * the archive did when it was opened, and follows the segments that are merged or shortened.
 */
import {
  ArchiveDirectory,
  ArchiveError,
  type ArchiveReport,
  isArchiveDamage,
  isMissing,
  LogReader,
  maxOf,
  type SegmentName,
  type SlotRange,
} from '@kvd/archive';
import { type Hole, type SlotSource, type SourceSlot, StoredSnapshot } from '@kvd/machine';
import { KvdError } from '@kvd/protocol';
import { damaged } from '@kvd/storage';
import { ARCHIVED_LOG } from '../archive/archived-log.js';

const EXPIRED = "the archive's retention has deleted it meanwhile";

export class ArchiveSource implements SlotSource {
  readonly snapshots: readonly StoredSnapshot[];
  readonly truncatedThrough: number;
  readonly committedThrough: number;
  readonly completeThroughMs: number;
  readonly whyIncomplete: string | null;
  readonly clusterId: string;
  /** True once a read has needed a file that the retention has deleted. */
  hasExpiredFiles = false;
  /** What is wrong with the segments that were read. Damage after a segment's last slot is no hole. */
  readonly damage = new Set<string>();
  private readonly reader: LogReader;

  /** @throws KvdError KVD_BAD_REQUEST, KVD_WRONG_CLUSTER, KVD_STORAGE; an error of the file system */
  static async open(path: unknown): Promise<ArchiveSource> {
    if (typeof path !== 'string' || path === '')
      throw new KvdError('KVD_BAD_REQUEST', 'archive must be the path of a directory');
    const directory = new ArchiveDirectory(path);
    const report = await ARCHIVED_LOG.read(directory).catch(rethrowWithCode);
    // The progress comes first, so that the listing has the slot that it reports.
    const reportedSlot = (await directory.readProgress())?.slot ?? 0;
    // Unlike the report, the listing has the damaged files too.
    const { bases, segments } = await directory.list();
    if (bases.length === 0)
      throw new KvdError('KVD_STORAGE', `the archive in ${path} has no base backup yet`);
    return new ArchiveSource(directory, report, bases, segments, reportedSlot);
  }

  private constructor(
    private readonly directory: ArchiveDirectory,
    { clusterId, windows }: ArchiveReport,
    bases: readonly { readonly name: string; readonly slot: number }[],
    segments: readonly SegmentName[],
    reportedSlot: number,
  ) {
    this.clusterId = clusterId;
    this.reader = new LogReader(directory, segments, { clusterId });
    this.snapshots = bases.map(({ name }) => StoredSnapshot.ofBackup(name, () => this.readBase(name)));
    this.truncatedThrough = bases[0]?.slot ?? 0;
    this.committedThrough = Math.max(
      maxOf(bases, 'slot'),
      maxOf(segments, 'last'),
      maxOf(windows, 'lastSlot'),
    );
    this.completeThroughMs = windows.at(-1)?.completeMs ?? 0;
    this.whyIncomplete =
      reportedSlot > this.committedThrough
        ? `the archiver had reached slot ${reportedSlot}, but the archive's files end with slot ${this.committedThrough}`
        : null;
  }

  async *slots(fromSlot: number, throughSlot: number): AsyncGenerator<SourceSlot | Hole> {
    try {
      for await (const item of this.reader.read(fromSlot, throughSlot)) {
        if (item.type === 'entry') yield { slot: item.slot, value: item.value, record: item.annotation };
        else if (item.type === 'missing') yield* this.holesOf(item);
        else if (item.type === 'damaged') {
          const { first, last, error } = item;
          this.damage.add(error.message);
          if (first <= last) yield { slot: first, throughSlot: last, reason: error.message, isDamage: true };
        }
      }
    } catch (error) {
      rethrowWithCode(error);
    }
  }

  /** The slots through the oldest base backup have expired. Later ones are lost. */
  private async *holesOf({ first, last }: SlotRange): AsyncGenerator<Hole> {
    const oldestSlot = (await this.directory.list()).bases[0]?.slot ?? 0;
    if (first <= oldestSlot) {
      this.hasExpiredFiles = true;
      yield { slot: first, throughSlot: Math.min(last, oldestSlot), reason: EXPIRED, isDamage: false };
    }
    const slot = Math.max(first, oldestSlot + 1);
    if (slot <= last)
      yield { slot, throughSlot: last, reason: `the archive has a gap at slot ${slot}`, isDamage: true };
  }

  private async *readBase(name: string): AsyncGenerator<Buffer> {
    try {
      yield* this.directory.read(name);
    } catch (error) {
      if (isArchiveDamage(error)) throw damaged(error.message);
      if (!isMissing(error)) throw error;
      this.hasExpiredFiles = true;
      throw damaged(EXPIRED);
    }
  }
}

function rethrowWithCode(error: unknown): never {
  if (!(error instanceof ArchiveError)) throw error;
  throw new KvdError(error.kind === 'other-cluster' ? 'KVD_WRONG_CLUSTER' : 'KVD_STORAGE', error.message);
}
