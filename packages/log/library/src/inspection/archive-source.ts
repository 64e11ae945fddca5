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
  maxOf,
  readSegment,
  type SegmentName,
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
    private segments: readonly SegmentName[],
    reportedSlot: number,
  ) {
    this.clusterId = clusterId;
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
    let isListingFresh = false;
    for (let next = fromSlot; next <= throughSlot;) {
      const start = next;
      try {
        for (const segment of this.segments) {
          if (segment.first > next || next > throughSlot) break;
          if (segment.last < next) continue;
          for await (const found of this.slotsIn(segment, next, throughSlot)) {
            next = ('throughSlot' in found ? found.throughSlot : found.slot) + 1;
            yield found;
          }
        }
      } catch (error) {
        if (!isMissing(error)) rethrowWithCode(error);
        isListingFresh = false;
      }
      if (next > throughSlot) return;
      // A listing that is made while segments are merged may lack both the old and the new ones.
      if (isListingFresh && next === start) {
        const hole = await this.holeAt(next, throughSlot);
        yield hole;
        next = hole.throughSlot + 1;
      } else {
        ({ segments: this.segments } = await this.directory.list());
        isListingFresh = true;
      }
    }
  }

  private async *slotsIn(
    segment: SegmentName,
    fromSlot: number,
    throughSlot: number,
  ): AsyncGenerator<SourceSlot | Hole> {
    let next = fromSlot;
    try {
      for await (const item of readSegment(this.directory, segment)) {
        if (item.type === 'origin' && item.clusterId !== this.clusterId)
          throw new ArchiveError('damaged', `${segment.name}: it belongs to cluster ${item.clusterId}`);
        if (item.type !== 'entry' || item.slot < next) continue;
        if (item.slot > throughSlot) return;
        next += 1;
        yield { slot: item.slot, value: item.value, record: item.annotation };
      }
    } catch (error) {
      if (!isArchiveDamage(error)) throw error;
      this.damage.add(error.message);
      const last = Math.min(segment.last, throughSlot);
      if (next <= last) yield { slot: next, throughSlot: last, reason: error.message, isDamage: true };
    }
  }

  private async holeAt(slot: number, throughSlot: number): Promise<Hole> {
    const last = Math.min(
      throughSlot,
      (this.segments.find(({ first }) => first > slot)?.first ?? Number.POSITIVE_INFINITY) - 1,
    );
    const oldestSlot = (await this.directory.list()).bases[0]?.slot ?? 0;
    if (slot > oldestSlot)
      return { slot, throughSlot: last, reason: `the archive has a gap at slot ${slot}`, isDamage: true };
    this.hasExpiredFiles = true;
    return { slot, throughSlot: Math.min(last, oldestSlot), reason: EXPIRED, isDamage: false };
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
