/**
 * Implements etcd's RangeStream RPC: the response of Range, in chunks. Every chunk has the next keys, and only the last
 * one has the header, `more` and `count`.
 *
 * A chunk is normally one page, the result of one kvd scan. A page's `next` is the key at which the following page
 * starts, or null at the end of the range. The first page fixes the revision, and all others are read at that revision.
 * A page is read only when the gRPC server pulls the next chunk, so a slow client costs a bounded amount of memory. If
 * the revision is compacted in the meantime, the stream fails.
 */
import { PAGE_BYTES_MAX, PAGE_ENTRIES_MAX, rangeOfKey } from '@kvd/store-protocol';
import type { RangeRequest, RangeResponse } from '../codec/kv-messages.js';
import type { DraftOf } from '../codec/message.js';
import type { Caller } from '../ports.js';
import { CODE, StatusError } from '../services/status.js';
import { withLongReadPermit } from './long-read-limiter.js';
import {
  checkRange,
  hasFilters,
  keyValue,
  SORT_ORDER,
  range,
  readAsRequested,
  SORT_TARGET,
} from './range.js';
import { isEmpty, isSingleKey, rangeOf } from './ranges.js';
import { countAfterPage, readPage } from './reads.js';

type Chunk = DraftOf<typeof RangeResponse>;

/** The first chunk is small, so that the client can begin at once. Each later one may have twice as many keys. */
const FIRST_CHUNK_KEYS = 10;

/** @throws StatusError */
export async function* rangeStream(caller: Caller, request: RangeRequest): AsyncGenerator<Chunk> {
  checkRangeStream(request);
  // etcd's revision 1 is the empty store, which has no pages. A sort by anything but the key needs all keys first.
  const isPaged =
    !request.count_only &&
    !isSingleKey(request) &&
    !isEmpty(rangeOf(request)) &&
    request.revision !== 1 &&
    request.sort_target === SORT_TARGET.key;
  if (isPaged) yield* streamPages(caller, request);
  else yield* split(await range(caller, request).finally(() => caller.memory.onResponseBuilt()));
}

/**
 * Rejects the requests that etcd rejects, with the same messages. Clients then fall back to Range.
 * @throws StatusError
 */
function checkRangeStream(request: RangeRequest): void {
  checkRange(request);
  const { sort_order: order, sort_target: target } = request;
  if (order === SORT_ORDER.descending || (order === SORT_ORDER.ascending && target !== SORT_TARGET.key))
    throw new StatusError(CODE.unimplemented, 'RangeStream does not support custom sort orders');
  if (hasFilters(request))
    throw new StatusError(CODE.unimplemented, 'RangeStream does not support revision filters');
}

async function* streamPages(caller: Caller, request: RangeRequest): AsyncGenerator<Chunk> {
  const fullRange = rangeOf(request);
  const limit = request.limit > 0 ? request.limit : Number.POSITIVE_INFINITY;
  let chunkKeysMax = FIRST_CHUNK_KEYS;
  const firstQuery = { ...fullRange, keysOnly: request.keys_only, limit: Math.min(chunkKeysMax, limit) };
  const { found, header } = await readAsRequested(caller, request, (at, consistency) =>
    readPage(caller, firstQuery, at, consistency),
  );
  const { revision } = found;
  let page = found;
  let keysRead = page.entries.length;
  while (page.next !== null && keysRead < limit) {
    if (page.entries.length > 0) yield { kvs: page.entries.map((entry) => keyValue(entry)) };
    chunkKeysMax = Math.min(2 * chunkKeysMax, PAGE_ENTRIES_MAX);
    const nextQuery = { ...firstQuery, from: page.next, limit: Math.min(chunkKeysMax, limit - keysRead) };
    page = await withLongReadPermit(caller, () => readPage(caller, nextQuery, revision));
    keysRead += page.entries.length;
  }
  const lastEntry = page.entries.at(-1);
  // etcd's `count` covers the whole range, so the keys beyond the limit must be counted too. `rangeOfKey(key).to` is
  // the smallest key after `key`.
  const rangeCount =
    page.next === null || lastEntry === undefined
      ? keysRead
      : await countAfterPage(caller, fullRange, revision, {
          count: keysRead,
          restFrom: rangeOfKey(lastEntry.key).to,
        });
  yield {
    header,
    kvs: page.entries.map((entry) => keyValue(entry)),
    more: rangeCount > keysRead,
    count: rangeCount,
  };
}

/** Splits a complete response into chunks of about one page. */
function* split({ kvs: allKvs, ...summary }: Chunk): Generator<Chunk> {
  let kvs: NonNullable<Chunk['kvs']>[number][] = [];
  let bytes = 0;
  for (const kv of allKvs ?? []) {
    const size = (kv.key?.length ?? 0) + (kv.value?.length ?? 0);
    if (kvs.length >= PAGE_ENTRIES_MAX || (kvs.length > 0 && bytes + size > PAGE_BYTES_MAX)) {
      yield { kvs };
      kvs = [];
      bytes = 0;
    }
    kvs.push(kv);
    bytes += size;
  }
  yield { ...summary, kvs };
}
