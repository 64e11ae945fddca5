/**
 * Reads a range as a write found it. That is the preceding revision, less the keys whose TTL ran out between the two
 * revisions (EXPIRY.md, X4).
 */
import { type Entry, type Revision, scopedRanges } from '@kvd/store-protocol';
import type { Caller } from '../ports.js';
import type { KeyRange } from './ranges.js';
import { read, readRange } from './reads.js';

/** `revision` is the one that the write created. */
export async function entriesBeforeWrite(
  caller: Caller,
  range: KeyRange,
  revision: Revision,
): Promise<readonly Entry[]> {
  const { entries } = await readRange(caller, range, revision - 1);
  if (entries.every(({ expiresMs }) => expiresMs === undefined)) return entries;
  const start = { revision, index: 0 };
  const request = { type: 'history', consistency: 'linearizable', ...range, start, limit: 1 } as const;
  const [change] = (await read(caller, request, 'history')).revisions;
  // The write changed nothing in this range.
  if (change?.revision !== revision) return (await readRange(caller, range, revision)).entries;
  return entries.filter(({ expiresMs }) => expiresMs === undefined || expiresMs > change.note.wallMs);
}

/** The entries that a deletion of the range has covered (K1). */
export async function entriesBeforeDeletion(
  caller: Caller,
  range: KeyRange,
  revision: Revision,
): Promise<readonly Entry[]> {
  let entries: readonly Entry[] = [];
  for (const part of scopedRanges(range))
    entries = entries.concat(await entriesBeforeWrite(caller, part, revision));
  return entries;
}
