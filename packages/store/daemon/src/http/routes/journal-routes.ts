/**
 * Serves /v1/journals. A journal is a named append-only sequence of entries. POST /v1/journals/NAME appends an entry.
 * GET /v1/journals/NAME returns entries as JSON lines, and with `follow` streams new ones as they are appended. GET
 * /v1/journals lists all journals.
 *
 * Entries are numbered by an `index`, and each is stored as a key: the journal's prefix followed by the index in
 * sortable digits. A page of entries has `more` if further entries exist, and `last`, the journal's latest index.
 */
import { type HttpResponse, jsonResponse } from '@kvd/host';
import {
  checkJournalName,
  JOURNAL_END,
  sortableDigits,
  journalEntryJson,
  journalIndex,
  type JournalPage,
  journalPrefix,
  type JournalRequest,
  type JournalsPage,
  readJournalAcrossGap,
} from '@kvd/store-protocol';
import type { HttpCall } from '../call.js';
import { type LineSource, sendJsonLines } from '../json-lines.js';
import { prepareMutation } from '../mutations.js';
import { continuedAt, badRequest, percentDecode } from '../query.js';
import type { WatchStreams } from './kv/watch-routes.js';

const PAGE_ENTRIES = 512;
/** The timeout of a page read for a client that follows the journal. */
const FOLLOW_TIMEOUT_MS = 60_000;

interface JournalReadParams {
  readonly request: JournalRequest;
  /** The maximum number of entries, or 0 for no limit. */
  readonly limit: number;
  readonly follow: boolean;
  readonly details: boolean;
}

/** POST /v1/journals/NAME: the body is the entry. */
export async function appendEntry(call: HttpCall<Buffer>): Promise<HttpResponse> {
  const journal = nameOf(call.rawKey);
  const mutate = prepareMutation(call);
  const value = call.body;
  const success = [{ type: 'append', journal, value }] as const;
  return mutate({ type: 'txn', compares: [], success, failure: [] }, (result) => {
    const [appendResult] = result.type === 'txn' ? result.results : [];
    if (appendResult?.type !== 'appended')
      throw new Error(`unexpected response to an append: "${appendResult?.type}"`);
    return jsonResponse(200, { index: appendResult.index });
  });
}

/** GET /v1/journals/NAME[?from=N][&follow][&limit=N][&details]. */
export async function readEntries(call: HttpCall, watches: WatchStreams): Promise<void> {
  const journal = nameOf(call.rawKey);
  const { query } = call;
  const limit = query.limit();
  const request: JournalRequest = {
    type: 'journal',
    timeoutMs: call.timeoutMs,
    ...query.consistency(),
    journal,
    // 0: from the journal's first entry.
    from: query.integer('from') ?? 0,
    limit: Math.min(limit || PAGE_ENTRIES, PAGE_ENTRIES),
  };
  const params = { request, limit, follow: query.flag('follow'), details: query.flag('details') };
  // HTTP/1.0 does not support streaming responses.
  if (params.follow && (call.request.method === 'HEAD' || call.request.httpVersionMinor === 0))
    throw badRequest('follow requires GET and HTTP/1.1');
  // An endless response counts against the limit on open watches.
  if (params.follow) watches.acquireStream(call);
  const firstPage = await call.read('journal', request, call.request.socket);
  const lines: LineSource = () => linesOf(pagesOf(watches, call, params, firstPage), params, firstPage.last);
  // The header keeps nginx from buffering the stream.
  await sendJsonLines(call, firstPage.revision, lines, { 'X-Accel-Buffering': 'no' });
}

/**
 * Yields the pages, starting with `firstPage`. With `follow`, at the end of the journal it watches the keys of future
 * entries, from the revision after the last page, and then reads on. The client's readJournal() works the same way;
 * read-journal.ts explains why no entry is missed or duplicated.
 */
async function* pagesOf(
  watches: WatchStreams,
  call: HttpCall,
  { request, follow }: JournalReadParams,
  firstPage: JournalPage,
): AsyncGenerator<JournalPage, void, undefined> {
  const { response } = call;
  const { socket } = call.request;
  const prefix = journalPrefix(request.journal);
  let page = firstPage;
  let from = request.from;
  // The index of the new entry that ended the last wait, or null if unknown.
  let appendedIndex: number | null = null;
  for (;;) {
    // Continue after the page's last entry. An empty page leaves `from` unchanged.
    from = (page.entries.at(-1)?.index ?? from - 1) + 1;
    yield page;
    if (!page.more) {
      if (!follow) return;
      from = Math.max(from, page.last + 1);
      // Send the headers now, so that a waiting client knows that its request was accepted.
      response.flushHeaders();
      const range = {
        from: Buffer.from(prefix + sortableDigits(from)),
        to: Buffer.from(prefix + JOURNAL_END),
      };
      const watchRequest = { ...range, fromRevision: page.revision + 1, previous: false };
      const [event] = await watches.nextChange(call, watchRequest);
      appendedIndex =
        event?.type === 'put' ? journalIndex(prefix, Buffer.from(event.entry.key).toString()) : null;
      if (response.destroyed) return;
    }
    const readOptions = follow ? ({ timeoutMs: FOLLOW_TIMEOUT_MS, consistency: 'stale' } as const) : {};
    const consistency = continuedAt(page.revision, request);
    const read = (fromIndex: number): Promise<JournalPage> =>
      call.read('journal', { ...request, ...consistency, ...readOptions, from: fromIndex }, socket);
    // Throws KVD_COMPACTED if entries were deleted before they could be read.
    page = await readJournalAcrossGap(read, from, appendedIndex);
  }
}

/**
 * Without `follow`, entries appended after the first page was read are omitted, or the response might never end.
 * `lastIndex` is the journal's latest index at that time.
 */
async function* linesOf(
  pages: AsyncIterable<JournalPage>,
  { limit, follow, details }: JournalReadParams,
  lastIndex: number,
): AsyncGenerator<Iterable<object>> {
  let remaining = limit === 0 ? Number.POSITIVE_INFINITY : limit;
  for await (const { entries } of pages) {
    const selected = entries.filter(({ index }) => follow || index <= lastIndex).slice(0, remaining);
    remaining -= selected.length;
    yield selected.map((entry) => journalEntryJson(entry, details));
    if (remaining === 0 || selected.length < entries.length) return;
  }
}

/** GET /v1/journals: one line per journal. */
export async function listJournals(call: HttpCall): Promise<void> {
  const consistency = call.query.consistency();
  const read = (after: string): Promise<JournalsPage> =>
    call.read('journals', { type: 'journals', ...consistency, after });
  const firstPage = await read('');
  await sendJsonLines(call, firstPage.revision, async function* lines() {
    for (let page = firstPage; ;) {
      yield page.journals;
      const lastJournal = page.journals.at(-1);
      if (!page.more || lastJournal === undefined) return;
      page = await read(lastJournal.name);
    }
  });
}

/** @throws KvdError KVD_BAD_REQUEST, KVD_TOO_LARGE */
function nameOf(rawName: string): string {
  const name = percentDecode(rawName).toString();
  checkJournalName(name);
  return name;
}
