/**
 * Reconstructs the events of the compact revision, the last one that was compacted. kvd starts watches only after it,
 * but etcd allows a watch to start at that revision, and its locks and elections do so. The result is either exactly
 * the original events or nothing, in which case the watch is rejected as compacted.
 */
import type { Entry, KvEvent, Revision } from '@kvd/protocol';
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
  const all =
    (await caller.ports.keyChangesAt({ ...range, revision })) ??
    (await inferChanges(caller, request, revision));
  const changes = all.filter(({ type }) => !request.filters.includes(EVENT[type]));
  if (request.prev_kv && changes.some(({ hadPrevious }) => hadPrevious)) throw status('compacted');
  const events: KvEvent[] = [];
  for (const { type, key } of changes) {
    if (type === 'delete') events.push({ type, key, modRevision: revision, previous: null });
    else events.push({ type, entry: await existingEntry(caller, key, revision), previous: null });
  }
  return events;
}

/**
 * For a single key that exists after the revision, the entry itself shows whether the revision changed it.
 * @throws StatusError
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
