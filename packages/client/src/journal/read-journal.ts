/**
 * Reads a journal page by page, and waits at its end.
 *
 * Why nothing is missed and nothing comes twice: each page begins with the number behind the last entry that was
 * returned, and tells the revision at which it was read. At the end, a watch of the keys from the next number on begins
 * behind that revision. So it does not matter which replicas answer, or how far they are.
 */
import { setTimeout as sleep } from 'node:timers/promises';
import {
  JOURNAL_END,
  ERRORS,
  journalDigits,
  journalIndex,
  type JournalPage,
  journalPrefix,
  KvdError,
  readJournalOn,
} from '@kvd/protocol';
import { bad, checkFlag, checkSignal } from '../checks.js';
import type { ReadOptions } from '../options.js';
import type { Parts } from '../ownership/ownership.js';
import { JournalEntry } from './journal-entry.js';

export interface JournalReadOptions extends ReadOptions {
  /** Number of the first entry to read. Default: the first that is there. */
  readonly from?: number;
  /** Wait for new entries at the end. Default: false, and the loop ends with the last entry that is there. */
  readonly follow?: boolean;
}

type ReadPage = (from: number, limit: number, how: ReadOptions) => Promise<JournalPage>;

const PAGE_ENTRIES = 512;
const PAUSE_MS = 250;

export async function* readJournal(
  name: string,
  { over, watch }: Pick<Parts, 'over' | 'watch'>,
  read: ReadPage,
  options: JournalReadOptions,
): AsyncGenerator<JournalEntry, void, void> {
  const { from, follow = false, ...how } = options;
  if (from !== undefined && (!Number.isSafeInteger(from) || from < 1))
    throw bad(`from: ${from} is not the number of an entry; they begin with 1`);
  checkFlag('follow', follow);
  const signal = checkSignal(how.signal);
  /** Has the program ended the loop? */
  const isLeft = (): boolean =>
    over.aborted || (signal?.aborted === true && signal.reason?.name !== 'TimeoutError');
  const prefix = journalPrefix(name);
  let next = from ?? 0;
  /**
   * Without `follow`, entries that are made during the read are left out. Otherwise the loop might never end.
   */
  let end = Number.POSITIVE_INFINITY;
  /** At the end, a stale read is enough: the replica that told of a new entry also has it. */
  const atEnd: ReadOptions = { consistency: 'stale', ...how };
  /** The number of the first entry that came since the reader was at the end. */
  let came: number | null = null;
  let page = await read(next, PAGE_ENTRIES, how);
  if (!follow) end = page.last;
  for (;;) {
    for (const entry of page.entries) {
      if (entry.index > end) return;
      next = entry.index + 1;
      yield new JournalEntry(entry);
    }
    if (!page.more && !follow) return;
    try {
      // A journal that goes on after a restore has no entries between its last number and the next one.
      if (!page.more) {
        next = Math.max(next, page.last + 1);
        came = await aChange(watch, prefix, next, page.revision, signal);
      }
      if (follow && isLeft()) return;
      const options = page.more ? how : atEnd;
      page = await readJournalOn((from) => read(from, PAGE_ENTRIES, options), next, came);
    } catch (error) {
      if (follow && isLeft()) return;
      if (!follow || !(error instanceof KvdError && ERRORS[error.code].retry)) throw error;
      // The cluster has no quorum, for instance. A reader that follows waits for it, as a watch does.
      await sleep(PAUSE_MS, undefined, { signal: over }).catch(() => undefined);
      page = { ...page, entries: [], more: true };
    }
  }
}

/**
 * Resolves when an entry from `next` on has changed after the revision, and may do so earlier. Returns the number of that
 * entry if it is known.
 */
async function aChange(
  watch: Parts['watch'],
  prefix: string,
  next: number,
  revision: number,
  signal: AbortSignal | undefined,
): Promise<number | null> {
  const range = { from: prefix + journalDigits(next), to: prefix + JOURNAL_END };
  try {
    const changes = watch({ ...range, fromRevision: revision + 1, ...(signal !== undefined && { signal }) });
    for await (const { key } of changes) return journalIndex(prefix, Buffer.from(key).toString());
  } catch (error) {
    // Whether there was a change is no longer known.
    if (!(error instanceof KvdError) || error.code !== 'KVD_COMPACTED') throw error;
  }
  return null;
}
