/** The records of the journal table (journal-table.ts), with their encodings and hashes. */
import { crc32 } from 'node:zlib';
import type { ClusterId } from '@kvd/paxos';
import { type JournalRetention, list, OWNER_BYTES_MAX, record, str, uint } from '@kvd/store-protocol';
import { decodeRecord, extendedRecord, Hash64, verifyChecksum } from '@kvd/storage';
import { unprefixedKeyOf } from '../apply/table.js';
import { KIND_JOURNAL } from '../persistence/state-records.js';
import { type JournalTimeMark, MARKS_MAX } from './time-marks.js';

const CLUSTER_ID_BYTES = 32;
export const KEEP_ALL: JournalRetention = { keepEntries: 0, keepMs: 0 };

interface StoredJournal {
  /** The last sequence number allocated. */
  readonly last: number;
  /** The token that created the journal (`Principal.owner`). Empty if there was no token. */
  readonly owner: string;
  readonly retention: JournalRetention;
  /**
   * The end of the last jump in the numbering, caused by a client that wrote an entry directly with a higher number, or
   * 0 if there was none. If entry 100 is written after entry 7, it is 99. Entries above it are contiguous. The number
   * of entries below it is unknown.
   */
  readonly gap: number;
  /** Samples of when numbers were allocated (time-marks.ts). Empty unless `retention.keepMs` is greater than 0. */
  readonly marks: readonly JournalTimeMark[];
}

export interface Journal extends Omit<StoredJournal, 'last'> {
  last: number;
  /** The prefix of its keys. */
  readonly prefix: string;
  /** Hash of the prefix and the owner, neither of which ever changes. */
  readonly nameHash: number;
}

/**
 * A journal's record: the original fields, those added later, their defaults, and the test for omitting the added
 * fields. The strings are labels for decoding errors.
 */
export const JOURNAL_CODEC = extendedRecord<
  Pick<StoredJournal, 'last' | 'owner'>,
  Pick<StoredJournal, 'retention' | 'gap' | 'marks'>
>(
  'journal',
  { last: uint('last number'), owner: str('owner', OWNER_BYTES_MAX) },
  {
    retention: record<JournalRetention>('retention', {
      keepEntries: uint('entries to keep'),
      keepMs: uint('ms to keep'),
    }),
    gap: uint('end of the last gap'),
    marks: list(
      'marks',
      MARKS_MAX,
      record<JournalTimeMark>('mark', { last: uint('number'), clusterMs: uint('time') }),
    ),
  },
  () => ({ retention: KEEP_ALL, gap: 0, marks: [] }),
  ({ retention, gap }) => keepsAll(retention) && gap === 0,
);

/** The cluster that allocates the sequence numbers, and the number just below the first one it allocates. */
export interface SequenceBase {
  readonly cluster: ClusterId;
  readonly floor: number;
}

export const SEQUENCE_BASE_CODEC = record<SequenceBase>('home of the journals', {
  cluster: str('cluster', CLUSTER_ID_BYTES),
  floor: uint('floor'),
});
/** The base record is stored under the empty prefix. It exists as soon as any journal does. */
export const SEQUENCE_BASE_KEY = '';

export function keepsAll({ keepEntries, keepMs }: JournalRetention): boolean {
  return keepEntries === 0 && keepMs === 0;
}

export function newJournal(prefix: string, owner: string): Journal {
  return asJournal(prefix, { last: 0, owner, retention: KEEP_ALL, gap: 0, marks: [] });
}

function asJournal(prefix: string, stored: StoredJournal): Journal {
  // Not a spread: V8 would give each copy with added fields a hidden class of its own, which makes every access slow.
  const { last, owner, retention, gap, marks } = stored;
  return { last, owner, retention, gap, marks, prefix, nameHash: crc32(`${prefix}\0${owner}`) };
}

// Reused, because hashOf runs twice for every append.
const scratch = new Hash64();

export function hashOf({ nameHash, last, retention, gap, marks }: Journal): Hash64 {
  // `a` and `b` are the halves of the hash. Their seed differs from that in hashOfBase().
  scratch.a = 3;
  scratch.b = 3;
  scratch.mix(nameHash);
  scratch.mix(last);
  scratch.mix(gap);
  if (keepsAll(retention)) return scratch;
  scratch.mix(retention.keepEntries);
  scratch.mix(retention.keepMs);
  for (const mark of marks) {
    scratch.mix(mark.last);
    scratch.mix(mark.clusterMs);
  }
  return scratch;
}

export function hashOfBase({ cluster, floor }: SequenceBase): Hash64 {
  scratch.a = 4;
  scratch.b = 4;
  scratch.mix(crc32(cluster));
  scratch.mix(floor);
  return scratch;
}

/** The unprefixed key of a record: the byte KIND_JOURNAL, followed by the journal's prefix. */
export function journalRecordKey(prefix: string): Buffer {
  return unprefixedKeyOf(KIND_JOURNAL, Buffer.from(prefix));
}

export function prefixOfRecordKey(unprefixedKey: Buffer): string {
  return unprefixedKey.toString('utf8', 1);
}

/** @throws StoreError damaged */
export function decodeJournal(unprefixedKey: Buffer, checksummed: Buffer): Journal {
  const { body } = verifyChecksum(unprefixedKey, checksummed);
  return asJournal(prefixOfRecordKey(unprefixedKey), decodeRecord(unprefixedKey, body, JOURNAL_CODEC));
}
