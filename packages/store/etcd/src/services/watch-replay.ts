/**
 * Reconstructs the events of the compact revision, for watch.ts. After a compaction at revision 100, kvd can start a
 * watch only at 101. etcd also allows 100, and its lock and election clients rely on that. This file supplies the
 * events of revision 100: either exactly the original ones, or a "compacted" error.
 */
import type { Entry, KvEvent, Revision } from '@kvd/store-protocol';
import type { WatchCreateRequest } from '../codec/kv-messages.js';
import { isSingleKey, rangeOf } from '../kv/ranges.js';
import { checkReadable, readKey } from '../kv/reads.js';
import type { Caller, KeyChange } from '../ports.js';
import { status } from './status.js';

/** The numbers of etcd's event types. A filter has the number of the type that it leaves out. */
export const EVENT = { put: 0, delete: 1 } as const;

/** @throws StatusError "compacted" if the events, or the previous values that the watch asks for, are not known */
export async function replayCompactRevision(
  caller: Caller,
  request: WatchCreateRequest,
  revision: Revision,
): Promise<readonly KvEvent[]> {
  const range = rangeOf(request);
  await checkReadable(caller, [range]);
  // Ask the replica which keys the revision changed. Null means that it no longer has the whole list.
  const all =
    (await caller.ports.keyChangesAt({ ...range, revision })) ??
    (await inferChanges(caller, request, revision));
  const changes = all.filter(({ type }) => !request.filters.includes(EVENT[type]));
  // The values from before the compact revision are gone.
  if (request.prev_kv && changes.some(({ hadPrevious }) => hadPrevious)) throw status('compacted');
  const events: KvEvent[] = [];
  for (const { type, key } of changes) {
    if (type === 'delete') events.push({ type, key, modRevision: revision, previous: null });
    else events.push({ type, entry: await existingEntry(caller, key, revision), previous: null });
  }
  return events;
}

/**
 * The fallback if the list of changes is gone. It works only for a watch of one key that exists at `revision`: that
 * key's `modRevision` shows whether the revision wrote it.
 * @throws StatusError "compacted" in all other cases
 */
async function inferChanges(
  caller: Caller,
  request: WatchCreateRequest,
  revision: Revision,
): Promise<readonly KeyChange[]> {
  if (!isSingleKey(request)) throw status('compacted');
  const { key, modRevision, version } = await existingEntry(caller, request.key, revision);
  return modRevision === revision ? [{ type: 'put', key, hadPrevious: version > 1 }] : [];
}

/** @throws StatusError "compacted" if the key is absent, because the revision may have deleted it */
async function existingEntry(caller: Caller, key: Uint8Array, revision: Revision): Promise<Entry> {
  const { entry } = await readKey(caller, key, revision);
  if (entry === null) throw status('compacted');
  return entry;
}
