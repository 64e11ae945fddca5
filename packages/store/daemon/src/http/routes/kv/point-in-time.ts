/**
 * Lets HTTP reads name a time instead of a revision, as in `GET /v1/kv/KEY?at=2026-01-31T12:00:00Z`. Before the handler
 * runs, the query is rewritten: `at` becomes `revision`, and for the history, `from_time` and `to_time` become
 * `from_revision` and `to_revision`. The `Kvd-Time` response header says when the chosen revision was created. The
 * handler omits the keys that had expired by `at`, with `call.expiredMs`.
 */
import { expiredMsOf, parseTime, type Revision } from '@kvd/store-protocol';
import type { HttpCall } from '../../call.js';
import { badRequest, type Query } from '../../query.js';

/** Any token may read this key, to learn the current revision. */
const ANY_KEY = new Uint8Array([0]);

export function hasTime(query: Query): boolean {
  return query.has('at') || query.has('from_time') || query.has('to_time');
}

/**
 * Adds to the query the revision for each of its times.
 * @throws KvdError as revisionAt()
 */
export async function resolveTimesToRevisions(call: HttpCall): Promise<void> {
  const { query } = call;
  const resolve = async (
    name: string,
    revisionName: string,
    revisionOf: (time: string) => Promise<Revision>,
  ): Promise<void> => {
    const time = query.text(name);
    if (time === undefined) return;
    if (query.has(revisionName)) throw badRequest(`${name} cannot be combined with ${revisionName}`);
    // The plus sign of an offset arrives as a space unless the client has percent-encoded it.
    query.set(revisionName, await revisionOf(time.replace(/ (?=\d\d:?\d\d$)/, '+')));
  };
  await resolve('at', 'revision', (time) => resolveAt(call, time));
  // The first revision at or after a time is the successor of the last one before that time.
  await resolve('from_time', 'from_revision', async (time) => (await revisionAt(call, time, true)) + 1);
  await resolve('to_time', 'to_revision', (time) => revisionAt(call, time));
}

/** Returns the revision that `at` selects, and sets `call.expiredMs`. */
async function resolveAt(call: HttpCall, time: string): Promise<Revision> {
  const atMs = checkTime(time);
  const current = await call.read('entry', { type: 'get', key: ANY_KEY, revision: 0 });
  const revision = await revisionAt(call, time);
  call.expiredMs = expiredMsOf(atMs, revision, current.revision);
  return revision;
}

/** Returns the time in ms since 1970. */
function checkTime(time: string): number {
  // The time must end in a time zone: Z or an offset.
  const atMs = /(Z|[+-]\d\d:?\d\d)$/.test(time) ? parseTime(time) : null;
  if (atMs !== null) return atMs;
  throw badRequest(`invalid time ${JSON.stringify(time)}: expected a time such as 2026-01-31T12:00:00Z`);
}

/**
 * Returns the last revision at or before a time, or with `isBefore` the last one strictly before it.
 * @throws KvdError KVD_BAD_REQUEST if the time is invalid or could mean several revisions; KVD_COMPACTED
 */
export async function revisionAt(call: HttpCall, time: string, isBefore = false): Promise<Revision> {
  const atMs = checkTime(time);
  const found = await call.read('revision-at', {
    type: 'revision-at',
    // The caller's current time; 0 means unknown.
    nowMs: 0,
    atMs: atMs - (isBefore ? 1 : 0),
  });
  if (found.revision === 0 && !isBefore) throw badRequest(`nothing had been stored yet at ${time}`);
  if (!isBefore) call.response.setHeader('Kvd-Time', new Date(found.madeMs).toISOString());
  return found.revision;
}
