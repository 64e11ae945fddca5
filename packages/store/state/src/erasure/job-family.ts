/**
 * Finds what the erasure of a job covers besides the job: its descendants, and its parent's copy of its result
 * (SYSTEM-KEYS.md). It reads only the current keys and their indexes.
 *
 * Rule K4: a wait leads to a child if both halves of their link name each other (J5). An ended wait may have no other half.
 *   It then leads to a child that no longer exists, or that has ended and is not newer than the end of the wait.
 * Why: neither a reused id nor a wait that a client has written directly may cost an unfinished job its existence.
 */
import {
  ERASED_DESCENDANTS_MAX,
  type ErasureTarget,
  JOB_SIGNALS_MAX,
  JOB_WAITS_MAX,
  type JobErasureTarget,
  jobTargetOf,
  rangesOfErasure,
  waitKey,
} from '@kvd/store-protocol';
import { keyBytes } from '@kvd/storage';
import type { StateModel } from '../apply/state-model.js';
import { compareText } from '../kv/compare-text.js';
import { DELETE_RANGE_KEYS_MAX } from '../kv/delete-ranges.js';
import { keyStringRangeOf } from '../kv/key-range.js';
import { type KeyRecordChange, modRevisionOf } from '../kv/kv-record.js';
import { fromKeyString, keyIn, prefixOf, toKeyString } from '../queue/queue-keys.js';
import { type EndedWait, type JobRef } from '../queue/wait-records.js';

export interface JobFamily {
  /** Parents come before their children. */
  readonly descendants: readonly {
    readonly target: JobErasureTarget;
    readonly deletions: readonly KeyRecordChange[];
  }[];
  /** The keys of the waits that contain the job's result or error. */
  readonly copies: readonly ErasureTarget[];
}

export const NO_FAMILY: JobFamily = { descendants: [], copies: [] };

/** Returns null if the family is too large for one command. */
export function familyOf(model: StateModel, { queue, id }: JobErasureTarget): JobFamily | null {
  const root = { queue: toKeyString(queue), id: toKeyString(id) };
  const descendants: JobFamily['descendants'][number][] = [];
  let keyCount = 0;
  // A Map's iterator also visits the entries that are added meanwhile.
  const jobs = new Map([[jobKeyOf(root), root]]);
  for (const parent of jobs.values()) {
    for (const child of childrenOf(model, parent)) {
      const target = jobTargetOf({ queue: fromKeyString(child.queue), id: fromKeyString(child.id) });
      if (target === null || jobs.has(jobKeyOf(child))) continue;
      const deletions = deletionsOf(model, child, target);
      if (deletions === null) return null;
      keyCount += deletions.length;
      if (descendants.length === ERASED_DESCENDANTS_MAX || keyCount > DELETE_RANGE_KEYS_MAX) return null;
      jobs.set(jobKeyOf(child), child);
      descendants.push({ target, deletions });
    }
  }
  const copies = [...model.queues.values()].flatMap((index) =>
    index.waits
      .withResultOf(root)
      .filter((wait) => !jobs.has(jobKeyOf({ queue: index.name, id: wait.id })))
      .map((wait) => keyIn(index, waitKey(wait.id, wait.name))),
  );
  if (copies.length > ERASED_DESCENDANTS_MAX) return null;
  return {
    descendants,
    copies: copies.sort(compareText).map((key) => ({ type: 'key', key: keyBytes(key) })),
  };
}

function childrenOf(model: StateModel, { queue, id }: JobRef): readonly JobRef[] {
  const index = model.queues.get(queue);
  if (index === undefined) return [];
  return [
    ...index.waits.pendingOf(id).filter((wait) => model.queues.links.childQueueOf(index, wait) !== undefined),
    ...index.waits
      .endedOf(id)
      .filter(
        (wait) => model.queues.links.endedLinkOf(index, wait) !== undefined || leadsToChild(model, wait),
      ),
  ].flatMap(({ child }) => child ?? []);
}

function leadsToChild({ keySpace, queues }: StateModel, { child, endRevision }: EndedWait): boolean {
  if (child === null) return false;
  const record = keySpace.peek(jobKeyOf(child));
  if (record === null) return true;
  return modRevisionOf(record) <= endRevision && queues.get(child.queue)?.endOf(child.id) !== undefined;
}

/**
 * Deletes every key that the target covers. Its ranges were not read from disk, so the keys come from the indexes.
 * Returns null if a client has written more waits or signals than the indexes list.
 */
function deletionsOf(
  { queues, keySpace }: StateModel,
  job: JobRef,
  target: JobErasureTarget,
): KeyRecordChange[] | null {
  const index = queues.get(job.queue);
  if (
    index &&
    (index.waits.countTowardLimit(job.id) > JOB_WAITS_MAX ||
      index.waits.signalCount(job.id) > JOB_SIGNALS_MAX)
  )
    return null;
  const indexed = index?.keysOf(job.id).map((key) => keyIn(index, key)) ?? [];
  const keys = rangesOfErasure(target)
    .map(keyStringRangeOf)
    .flatMap(({ from, to }) => [
      from,
      ...indexed.filter((key) => key >= from && key < to),
      ...queues.malformedSubkeysIn(from, to),
    ]);
  return [...new Set(keys)]
    .sort(compareText)
    .map((key) => ({ key, before: keySpace.recordToSupersede(key), after: null }))
    .filter(({ before }) => before !== null);
}

function jobKeyOf({ queue, id }: JobRef): string {
  return `${prefixOf(queue)}job/${id}`;
}
