/**
 * The last number that was given in each journal, and in each other order of keys, such as a queue's. Entries are
 * ordinary keys, which anybody with the right may delete; the numbers go on from here, so none is given twice. The
 * table is part of the state: it depends on the log alone. It lies in memory, and flushes write what changed.
 *
 * **A new cluster** made from a backup, or from what was left of a lost one, may lack numbers that the old one has
 * given. So its first number is RESTORE_STEP above all that are known (enter). If it has no journal yet, the old cluster
 * may have begun one since: then the slot tells where to begin, for the slots of a new cluster are as far above
 * (SLOT_STEP).
 */
import { crc32 } from 'node:zlib';
import type { ClusterId, Slot } from '@kvd/paxos';
import {
  type ClusterMs,
  encodeAs,
  Holdings,
  JOURNAL_PAGE_MAX,
  journalPrefix,
  type JournalRetention,
  JOURNALS_MAX,
  JOURNALS_PREFIX,
  type JournalsPage,
  type JournalsRequest,
  LEVEL,
  list,
  numberInKey,
  OWNER_BYTES_MAX,
  record,
  type Revision,
  str,
  uint,
} from '@kvd/protocol';
import type { Surplus } from '@kvd/replica';
import { keyBytes } from '../../bytes/bytes.js';
import { Hash64 } from '../../bytes/content-hash.js';
import { grownRecord } from '../../bytes/grown-record.js';
import { decodeRecord, seal, unseal } from '../../bytes/sealed.js';
import type { StoreOp } from '../../database/ordered-store.js';
import { KIND_JOURNAL } from '../state/state-records.js';
import { errorResult, type Failure } from './batches.js';
import { logicalKey, mayTake, type Taker } from './table.js';

/** How far the numbers of a restored cluster are above the old ones, as its slots and revisions are. */
export const RESTORE_STEP = 1_000_000_000;
/** The numbers of a cluster that has no journal yet begin at a multiple of this, so they do not move with each slot. */
const FLOOR_GRAIN = RESTORE_STEP / 1000;
const CLUSTER_ID_BYTES = 32;
/** The age of an entry is known to this share of the time that entries are kept. */
const GRAINS = 16;
/** One mark for each grain that the time touches, at most GRAINS + 1, and one that is older than it. */
export const MARKS_MAX = GRAINS + 2;
const KEEP_ALL: JournalRetention = { keepEntries: 0, keepMs: 0 };

interface Stored {
  readonly last: number;
  /** The token that created the journal (Asker.owner); empty: no token. */
  readonly owner: string;
  readonly retention: JournalRetention;
  /** The entries above this number have no gap. How many there are below it is not known. */
  readonly gap: number;
  /** When its numbers were given. Empty unless keepMs is above 0. */
  readonly marks: readonly Mark[];
}

interface Journal extends Omit<Stored, 'last'> {
  last: number;
  /** The prefix of its keys. */
  readonly prefix: string;
  /** Hash of the prefix and the owner, which never change. */
  readonly nameHash: number;
}

const JOURNAL = grownRecord<Pick<Stored, 'last' | 'owner'>, Pick<Stored, 'retention' | 'gap' | 'marks'>>(
  'journal',
  { last: uint('last number'), owner: str('owner', OWNER_BYTES_MAX) },
  {
    retention: record<JournalRetention>('retention', {
      keepEntries: uint('entries to keep'),
      keepMs: uint('ms to keep'),
    }),
    gap: uint('end of the last gap'),
    marks: list('marks', MARKS_MAX, record<Mark>('mark', { last: uint('number'), clusterMs: uint('time') })),
  },
  () => ({ retention: KEEP_ALL, gap: 0, marks: [] }),
  ({ retention, gap }) => keepsAll(retention) && gap === 0,
);

/** The cluster that gives the numbers, and the number below its first one. */
interface Home {
  readonly cluster: ClusterId;
  readonly floor: number;
}

const HOME = record<Home>('home of the journals', {
  cluster: str('cluster', CLUSTER_ID_BYTES),
  floor: uint('floor'),
});
/** The key of its record has no prefix. There is one as soon as there is a journal. */
const HOME_KEY = '';

export const TOO_MANY_JOURNALS = errorResult(
  'KVD_OVERLOADED',
  `there are ${JOURNALS_MAX} journals and queues`,
);
const NO_NUMBER = errorResult(
  'KVD_BAD_REQUEST',
  'somebody has put the keys of the next entries: delete those that are none',
);

export class JournalTable {
  /** The table's part of the content hash. */
  readonly hash = new Hash64();
  private readonly journals = new Map<string, Journal>();
  private readonly journalsOf = new Holdings();
  /** The prefixes of journals that do not keep everything. */
  private readonly trimmed = new Set<string>();
  private home: Home = { cluster: '', floor: 0 };
  private hasHome = false;
  /** The prefixes of journals to write in the next flush. */
  private readonly dirty = new Set<string>();

  get size(): number {
    return this.journals.size;
  }

  get dirtySize(): number {
    return this.dirty.size;
  }

  /** To be called before the commands of each slot, with the cluster that the slot belongs to. */
  enter(cluster: ClusterId, slot: Slot): void {
    // Not only for the first slot: a replica that has started again must begin where the others do.
    if (!this.hasHome && this.size === 0) this.home = { cluster, floor: floorAt(slot) };
    else if (cluster !== this.home.cluster) {
      this.setHome({ cluster, floor: this.highest() + RESTORE_STEP });
      for (const journal of this.journals.values()) {
        const last = journal.last + RESTORE_STEP;
        if (journal.gap > 0) this.put({ ...journal, last, gap: last });
      }
    }
  }

  has(prefix: string): boolean {
    return this.journals.has(prefix);
  }

  /** The last number that was given under the prefix. For a new prefix, the number before its first one. */
  lastOf(prefix: string): number {
    return Math.max(this.journals.get(prefix)?.last ?? 0, this.home.floor);
  }

  retentionOf(prefix: string): JournalRetention {
    return this.journals.get(prefix)?.retention ?? KEEP_ALL;
  }

  /** Up to `max` prefixes above `after`, in order. `within` begins all of them. */
  prefixes(within: string, after: string, max: number): readonly string[] {
    const found = [...this.journals.keys()].filter((prefix) => prefix.startsWith(within) && prefix > after);
    return found.sort().slice(0, max);
  }

  /** May the taker begin a journal? `begun`: how many it has begun with the same command. */
  mayBegin(taker: Taker, begun = 0): boolean {
    return mayTake(taker, this.journalsOf.of(taker.owner) + begun, this.size + begun, JOURNALS_MAX);
  }

  /** Notes the last number that was given under the prefix. */
  give(prefix: string, last: number, { owner }: Pick<Taker, 'owner'>, now: ClusterMs): void {
    const journal = this.journals.get(prefix) ?? newJournal(prefix, owner);
    const { keepMs } = journal.retention;
    if (journal.last > 0 && keepMs === 0) {
      // Nearly all entries come here, so nothing is copied.
      this.hash.subtract(hashOf(journal));
      journal.last = last;
      this.hash.add(hashOf(journal));
      this.dirty.add(prefix);
    } else this.put({ ...journal, last, marks: marked(journal.marks, { last, clusterMs: now }, keepMs) });
  }

  /**
   * Notes an entry that was put by its key, as `kvctl load` does with those of another cluster. The next
   * number is above it.
   */
  note({ prefix, number }: Numbered, taker: Taker, now: ClusterMs): void {
    const last = this.lastOf(prefix);
    if (number <= last || !(this.has(prefix) || this.mayBegin(taker))) return;
    if (number > last + 1)
      this.put({ ...(this.journals.get(prefix) ?? newJournal(prefix, taker.owner)), gap: number - 1 });
    this.give(prefix, number, taker, now);
  }

  /** Sets how much is kept. The age of entries that exist counts from now on. */
  keep(prefix: string, retention: JournalRetention, { owner }: Pick<Taker, 'owner'>, now: ClusterMs): void {
    const journal = this.journals.get(prefix) ?? newJournal(prefix, owner);
    const { last } = journal;
    this.put({ ...journal, retention, marks: marked([], { last, clusterMs: now }, retention.keepMs) });
  }

  /** The entries of each journal that its retention no longer covers. */
  *surplus(now: ClusterMs, prefixes: Iterable<string> = this.trimmed): Generator<Surplus> {
    for (const prefix of prefixes) {
      const journal = this.journals.get(prefix);
      if (journal === undefined || keepsAll(journal.retention)) continue;
      const { last, retention, gap, marks } = journal;
      const { keepEntries, keepMs } = retention;
      // Counts only numbers above the last gap, because it is not known how many entries are below.
      const byCount = last - Math.max(this.home.floor, gap) > keepEntries ? last - keepEntries : 0;
      const byAge = givenBy(marks, now - keepMs);
      const through = keepEntries === 0 ? byAge : keepMs === 0 ? byCount : Math.min(byCount, byAge);
      if (through > 0) yield { prefix, before: through + 1 };
    }
  }

  /**
   * For a state with losses, where the last numbers may be missing: whichever cluster goes on with it begins far above
   * `highest`, and all numbers that are known.
   */
  distrust(highest: number): void {
    this.setHome({ cluster: '', floor: Math.max(this.home.floor, highest) });
    for (const prefix of this.journals.keys()) this.dirty.add(prefix);
  }

  /** The changes since the last call, as operations on logical keys, sealed with `flush`. */
  takeChanges(flush: number): StoreOp[] {
    const ops = [...this.dirty].map((prefix) => {
      const key = logicalKey(KIND_JOURNAL, Buffer.from(prefix));
      const journal = this.journals.get(prefix);
      return {
        key,
        value: seal(key, flush, journal ? encodeAs(JOURNAL, journal) : encodeAs(HOME, this.home)),
      };
    });
    this.dirty.clear();
    return ops;
  }

  /** Loads one record. @throws StoreError damaged */
  load(logical: Buffer, sealed: Buffer): void {
    const { body } = unseal(logical, sealed);
    const prefix = logical.toString('utf8', 1);
    if (prefix === HOME_KEY) {
      this.home = decodeRecord(logical, body, HOME);
      this.hasHome = true;
      this.hash.add(hashOfHome(this.home));
    } else this.insert(asJournal(prefix, decodeRecord(logical, body, JOURNAL)));
  }

  private put(journal: Journal): void {
    if (!this.hasHome) this.setHome(this.home);
    this.insert(journal);
    this.dirty.add(journal.prefix);
  }

  private insert(journal: Journal): void {
    const { prefix, owner, retention } = journal;
    const before = this.journals.get(prefix);
    if (before === undefined) this.journalsOf.add(owner, 1);
    else this.hash.subtract(hashOf(before));
    this.journals.set(prefix, journal);
    this.hash.add(hashOf(journal));
    if (keepsAll(retention)) this.trimmed.delete(prefix);
    else this.trimmed.add(prefix);
  }

  private setHome(home: Home): void {
    if (this.hasHome) this.hash.subtract(hashOfHome(this.home));
    this.home = home;
    this.hasHome = true;
    this.hash.add(hashOfHome(home));
    this.dirty.add(HOME_KEY);
  }

  /**
   * The highest number that the state itself gave. Numbers that were put by hand may be far above, and count
   * for their own journal only.
   */
  private highest(): number {
    let highest = this.home.floor;
    for (const { last, gap } of this.journals.values()) if (gap === 0) highest = Math.max(highest, last);
    return highest;
  }
}

export type Numbered = NonNullable<ReturnType<typeof numberInKey>>;

/** The number in a key that looks as if the state had made it at this level; null: it does not. `key` is text (keyText). */
export function numberIn(key: string, level = LEVEL): Numbered | null {
  return key.startsWith('kvd/') ? numberInKey(keyBytes(key).toString('utf8'), level) : null;
}

/** The numbers that one command gives. They count once commit() is called, together with the command's changes. */
export class NewNumbers {
  private readonly last = new Map<string, number>();
  private begun = 0;

  constructor(
    private readonly table: JournalTable,
    private readonly taker: Taker,
  ) {}

  /** The next number under a prefix. `isFree`: does no key have it? Somebody may have put keys that nobody noted. */
  next(prefix: string, isFree: (number: number) => boolean): number | Failure {
    const before = this.last.get(prefix);
    if (before === undefined && !this.table.has(prefix)) {
      if (!this.table.mayBegin(this.taker, this.begun)) return TOO_MANY_JOURNALS;
      this.begun += 1;
    }
    const number = firstFree((before ?? this.table.lastOf(prefix)) + 1, isFree);
    if (number === null) return NO_NUMBER;
    this.last.set(prefix, number);
    return number;
  }

  commit(now: ClusterMs): void {
    for (const [prefix, last] of this.last) this.table.give(prefix, last, this.taker, now);
  }
}

/** The number `from`, or one behind a taken one. Finds the end of a long row in few steps. null: there is none. */
function firstFree(from: number, isFree: (number: number) => boolean): number | null {
  if (isFree(from)) return from;
  let taken = from;
  let free = from + 1;
  for (; !isFree(free); free += free - from) {
    if (free > 2 ** 52) return null;
    taken = free;
  }
  while (free - taken > 1) {
    const middle = Math.floor((taken + free) / 2);
    if (isFree(middle)) free = middle;
    else taken = middle;
  }
  return free;
}

/** For a journal that begins at this slot: the number before its first one. */
function floorAt(slot: Slot): number {
  return slot < RESTORE_STEP ? 0 : slot - (slot % FLOOR_GRAIN);
}

function keepsAll({ keepEntries, keepMs }: JournalRetention): boolean {
  return keepEntries === 0 && keepMs === 0;
}

function newJournal(prefix: string, owner: string): Journal {
  return asJournal(prefix, { last: 0, owner, retention: KEEP_ALL, gap: 0, marks: [] });
}

function asJournal(prefix: string, stored: Stored): Journal {
  return { ...stored, prefix, nameHash: crc32(`${prefix}\0${stored.owner}`) };
}

// Reused, because hashOf runs twice for every append.
const scratch = new Hash64();

function hashOf({ nameHash, last, retention, gap, marks }: Journal): Hash64 {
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

function hashOfHome({ cluster, floor }: Home): Hash64 {
  scratch.a = 4;
  scratch.b = 4;
  scratch.mix(crc32(cluster));
  scratch.mix(floor);
  return scratch;
}

// Remembers when the numbers of a journal were given, in few marks, to tell which entries are older than a time.

/** Says that all numbers up to `last` had been given at this time. */
export interface Mark {
  readonly last: number;
  readonly clusterMs: ClusterMs;
}

/**
 * Returns the marks, ascending, with the new one added. Returns none if `keepMs` is 0, because then nobody
 * asks for ages.
 */
export function marked(marks: readonly Mark[], next: Mark, keepMs: number): readonly Mark[] {
  if (keepMs === 0) return [];
  const grainMs = Math.ceil(keepMs / GRAINS);
  const grainOf = ({ clusterMs }: Mark): number => Math.floor(clusterMs / grainMs);
  const earlier = marks.filter((mark) => grainOf(mark) < grainOf(next));
  // The last one of those that are too old covers the others.
  const old = earlier.findLastIndex(({ clusterMs }) => clusterMs + keepMs <= next.clusterMs);
  return [...earlier.slice(Math.max(0, old)), next];
}

/** The last number that was certainly given by this time; 0: none. */
export function givenBy(marks: readonly Mark[], clusterMs: ClusterMs): number {
  return marks.findLast((mark) => mark.clusterMs <= clusterMs)?.last ?? 0;
}

/** Lists journals. */
export function journalsPage(
  table: JournalTable,
  { after }: Pick<JournalsRequest, 'after'>,
  revision: Revision,
): JournalsPage {
  const behind = after === '' ? '' : journalPrefix(after);
  const found = table.prefixes(JOURNALS_PREFIX, behind, JOURNAL_PAGE_MAX + 1);
  const journals = found.slice(0, JOURNAL_PAGE_MAX).map((prefix) => {
    const name = prefix.slice(JOURNALS_PREFIX.length, -1);
    return { name, last: table.lastOf(prefix), ...table.retentionOf(prefix) };
  });
  return { type: 'journals', journals, more: found.length > journals.length, revision };
}
