/**
 * Implements `journal.read()`. A journal is an append-only log whose entries are stored as one key per index. This
 * reads it page by page and, with `follow`, waits for new entries at its end.
 *
 * Why no entry is missed or duplicated: each page starts at the index after the last entry returned, and reports the
 * revision at which it was read. At the end of the journal, the reader watches the keys of all later indexes, starting
 * just after that revision. It therefore does not matter which replicas respond, or how far behind they are.
 *
 * In a page, `more` says that further entries already exist, and `last` is the highest index used so far.
 */
import {
  JOURNAL_END,
  ERRORS,
  sortableDigits,
  journalIndex,
  type JournalPage,
  journalPrefix,
  KvdError,
  readJournalAcrossGap,
} from '@kvd/store-protocol';
import { badRequest, checkFlag, checkSignal } from '../checks.js';
import type { ReadOptions } from '../options.js';
import type { ClientContext } from '../client-context.js';
import { JournalEntry } from './journal-entry.js';
import { pause } from '../jobs/retry.js';

/** Options of `journal.read()`. */
export interface JournalReadOptions extends ReadOptions {
  /** The index of the first entry to read. Default: the oldest retained entry. */
  readonly from?: number;
  /**
   * Whether to wait for new entries at the end. Default: false, in which case the loop ends with the last existing
   * entry.
   */
  readonly follow?: boolean;
}

type ReadPage = (from: number, limit: number, readOptions: ReadOptions) => Promise<JournalPage>;

const PAGE_ENTRIES = 512;
const RETRY_DELAY_MS = 250;

export async function* readJournal(
  name: string,
  { closedSignal, watch }: Pick<ClientContext, 'closedSignal' | 'watch'>,
  readPage: ReadPage,
  options: JournalReadOptions,
): AsyncGenerator<JournalEntry, void, void> {
  const { from, follow = false, ...readOptions } = options;
  if (from !== undefined && (!Number.isSafeInteger(from) || from < 1))
    throw badRequest(`from: ${from} is not a valid entry index: indexes start at 1`);
  checkFlag('follow', follow);
  const signal = checkSignal(readOptions.signal);
  /** Whether the application has stopped the read. A signal from AbortSignal.timeout() counts as an error instead. */
  const isStopped = (): boolean =>
    closedSignal.aborted || (signal?.aborted === true && signal.reason?.name !== 'TimeoutError');
  const prefix = journalPrefix(name);
  /** The index to read next. 0 means the oldest retained entry. */
  let nextIndex = from ?? 0;
  /**
   * The last index to yield. Without `follow` it is fixed by the first page, so that writers cannot keep the loop
   * running forever.
   */
  let lastIndex = Number.POSITIVE_INFINITY;
  /**
   * Options for reads at the end of the journal. A stale read is enough: the replica that reported a new entry also has
   * it.
   */
  const tailReadOptions: ReadOptions = { consistency: 'stale', ...readOptions };
  /** The index of the first entry appended since the reader reached the end. */
  let firstNewIndex: number | null = null;
  let page = await readPage(nextIndex, PAGE_ENTRIES, readOptions);
  if (!follow) lastIndex = page.last;
  for (;;) {
    for (const entry of page.entries) {
      if (entry.index > lastIndex) return;
      nextIndex = entry.index + 1;
      yield new JournalEntry(entry);
    }
    const isAtEnd = !page.more;
    if (isAtEnd && !follow) return;
    try {
      if (isAtEnd) {
        nextIndex = Math.max(nextIndex, page.last + 1);
        firstNewIndex = await waitForChange(watch, prefix, nextIndex, page.revision, signal);
      }
      if (follow && isStopped()) return;
      const pageOptions = isAtEnd ? tailReadOptions : readOptions;
      const readPageFrom = (index: number) => readPage(index, PAGE_ENTRIES, pageOptions);
      // `nextIndex` may not exist for two reasons. A restore from a backup makes the indexes jump, which this skips.
      // Entries that were trimmed before they were read make it throw KVD_COMPACTED.
      page = await readJournalAcrossGap(readPageFrom, nextIndex, firstNewIndex);
    } catch (error) {
      if (follow && isStopped()) return;
      const isRetryable = error instanceof KvdError && ERRORS[error.code].retry;
      if (!follow || !isRetryable) throw error;
      // For instance, the cluster has no quorum. A reader in follow mode waits for it, as a watch does.
      await pause(RETRY_DELAY_MS, closedSignal);
      // An empty page with `more` makes the next iteration repeat the read.
      page = { ...page, entries: [], more: true };
    }
  }
}

/**
 * Resolves when an entry at or after `nextIndex` has changed since the revision, and may resolve earlier. Returns the
 * index of that entry if it is known.
 */
async function waitForChange(
  watch: ClientContext['watch'],
  prefix: string,
  nextIndex: number,
  revision: number,
  signal: AbortSignal | undefined,
): Promise<number | null> {
  const range = { from: prefix + sortableDigits(nextIndex), to: prefix + JOURNAL_END };
  try {
    const changes = watch({ ...range, fromRevision: revision + 1, ...(signal !== undefined && { signal }) });
    for await (const { key } of changes) return journalIndex(prefix, Buffer.from(key).toString());
  } catch (error) {
    // After a compaction it is unknown whether there was a change, so return and let the caller read again.
    if (!(error instanceof KvdError) || error.code !== 'KVD_COMPACTED') throw error;
  }
  return null;
}
