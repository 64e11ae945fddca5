/**
 * Reads of the past may name a time instead of a revision: `at` for `revision`, and for the history `from_time` and
 * `to_time`. The answer has the time of the change that was found in `Kvd-Time`.
 */
import { parseTime, type Revision } from '@kvd/protocol';
import type { Call } from './call.js';
import { bad, percentDecode } from './query.js';

const PARAMETER = /^(at|from_time|to_time)=(.*)$/;
const REVISION_OF: Readonly<Record<string, string>> = { from_time: 'from_revision', to_time: 'to_revision' };

/** Puts revisions in place of the times in the query. @throws KvdError as revisionAt() */
export async function findRevisions(call: Call): Promise<void> {
  if (!/(^|&)(at|from_time|to_time)=/.test(call.rawQuery)) return;
  const parts: string[] = [];
  for (const part of call.rawQuery.split('&')) {
    const [, name, time = ''] = PARAMETER.exec(part) ?? [];
    if (name === undefined) parts.push(part);
    else {
      const text = percentDecode(time).toString();
      // The first revision from a time on comes after the last one before it.
      const isFrom = name === 'from_time';
      const revision = await revisionAt(call, text, isFrom);
      parts.push(`${REVISION_OF[name] ?? 'revision'}=${revision + (isFrom ? 1 : 0)}`);
    }
  }
  call.rawQuery = parts.join('&');
}

/**
 * The last revision up to a time, or with `isBefore` the last one before it.
 * @throws KvdError KVD_BAD_REQUEST: it is no time, or several revisions may be meant. KVD_COMPACTED
 */
export async function revisionAt(call: Call, time: string, isBefore = false): Promise<Revision> {
  const atMs = /(Z|[+-]\d\d:?\d\d)$/.test(time) ? parseTime(time) : null;
  if (atMs === null) throw bad(`${JSON.stringify(time)} is no time such as 2026-01-31T12:00:00Z`);
  const found = await call.read('revision-at', {
    type: 'revision-at',
    nowMs: 0,
    atMs: atMs - (isBefore ? 1 : 0),
  });
  if (found.revision === 0 && !isBefore) throw bad(`nothing had been stored yet at ${time}`);
  if (!isBefore) call.response.setHeader('Kvd-Time', new Date(found.madeMs).toISOString());
  return found.revision;
}
