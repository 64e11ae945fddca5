/**
 * GET /v1/history returns the changes to the keys of a range, with their author and reason, as JSON lines in revision
 * order or newest first. POST /v1/compact controls how much history the cluster retains.
 *
 * The replica returns the history in pages. A position in it is a revision and the index of an event (a put or delete)
 * within that revision. A page's `next` is the position at which to continue, or null at the end.
 */
import type { HttpResponse } from '@kvd/host';
import {
  type HistoryBackRequest,
  type HistoryPage,
  type HistoryRequest,
  rejectField,
  type Revision,
  type RevisionEvents,
  revisionJson,
} from '@kvd/store-protocol';
import { compactedError } from '@kvd/state';
import type { HttpCall } from '../../call.js';
import { sendJsonLines } from '../../json-lines.js';
import { once } from '../../keyed-request.js';
import { continuedAt } from '../../query.js';
import { prepareMutation, sendIdempotent } from '../../mutations.js';

interface HistorySelection {
  readonly request: HistoryRequest | HistoryBackRequest;
  /** The requested range of revisions, inclusive. `oldest` is 0 and `newest` is Infinity if not given. */
  readonly oldest: Revision;
  readonly newest: Revision;
}

export async function getHistory(call: HttpCall): Promise<void> {
  const { query } = call;
  const oldest = query.integer('from_revision') ?? 0;
  const newest = query.integer('to_revision');
  const common = {
    timeoutMs: call.timeoutMs,
    ...query.consistency(),
    ...query.keyOrRange(),
    limit: query.limit(),
  };
  // `history-back` reads backward from just before a position. Revision 0 stands for the end of the history.
  const request: HistorySelection['request'] = query.flag('reverse')
    ? {
        ...common,
        type: 'history-back',
        before: { revision: newest === undefined ? 0 : newest + 1, index: 0 },
      }
    : { ...common, type: 'history', start: { revision: oldest, index: 0 } };
  const page = await call.read('history', request);
  const { revision, compactRevision } = page;
  if (oldest > 0 && oldest <= compactRevision) throw compactedError(oldest, compactRevision + 1);
  const selection = { request, oldest, newest: newest ?? Number.POSITIVE_INFINITY };
  await sendJsonLines(call, revision, () => linesOf(call, selection, page), {
    'Kvd-Compact-Revision': String(compactRevision),
  });
}

/**
 * Yields one line per revision. A revision with many events may span several pages. It is then sent as several lines
 * with the same revision number, because merging them could use unbounded memory. Such a revision counts once against
 * the limit (0: none), and is always sent completely.
 */
async function* linesOf(
  call: HttpCall,
  { request, oldest, newest }: HistorySelection,
  firstPage: HistoryPage,
): AsyncGenerator<Iterable<object>> {
  let page = firstPage;
  let remaining = request.limit === 0 ? Number.POSITIVE_INFINITY : request.limit;
  // The revision of the last line, or 0 before the first.
  let lastRevision = 0;
  for (;;) {
    const lines: RevisionEvents[] = [];
    for (const line of page.revisions) {
      if (line.revision < oldest || line.revision > newest) break;
      if (line.revision !== lastRevision) {
        if (remaining === 0) break;
        remaining -= 1;
        lastRevision = line.revision;
      }
      lines.push(line);
    }
    yield lines.map(revisionJson);
    const { next } = page;
    if (next === null) return;
    // Whether the next page continues the last revision.
    const continuesLastRevision = next.index > 0 && next.revision === lastRevision;
    // Whether the next page would lie outside the requested revisions.
    const isOutsideRequestedRevisions =
      request.type === 'history' ? next.revision > newest : next.revision <= oldest && next.index === 0;
    if ((remaining === 0 && !continuesLastRevision) || isOutsideRequestedRevisions) return;
    // One extra, because the rest of a split revision may come first.
    const limit = request.limit === 0 ? 0 : remaining + 1;
    const nextRequest =
      request.type === 'history' ? { ...request, start: next } : { ...request, before: next };
    page = await call.read('history', { ...nextRequest, ...continuedAt(page.revision, request), limit });
  }
}

/**
 * With {"revision":N}, compacts the history up to that revision now. With {"keepRevisions":N,"keepMs":M}, sets the
 * retention policy.
 */
export function postCompact(
  call: HttpCall<Partial<Record<'revision' | 'keepRevisions' | 'keepMs', number>>>,
): Promise<HttpResponse> {
  const mutate = prepareMutation(call);
  const { revision, ...retention } = call.body;
  const hasRetention = Object.keys(retention).length > 0;
  if (revision === undefined && hasRetention)
    return mutate({ type: 'set-retention', keepRevisions: 0, keepMs: 0, ...retention });
  if (revision === undefined) rejectField('revision', 'is missing');
  if (hasRetention) rejectField('revision', 'cannot be combined with keepRevisions or keepMs');
  return once(call, () => sendIdempotent(call, { type: 'compact', revision }));
}
