/** The reference model of rule J22: which deletions of jobs are refused (WORKFLOWS.md, "Effects"). */
import { COMPENSATION_RECORD, supports } from '@kvd/store-protocol';
import {
  isDone,
  type KeyView,
  parentWaitOf,
  queuePrefixOf,
  stateOf,
  subkeyPrefix,
  waitsOf,
  withdrawnKeysOf,
} from './job-records.js';
import { cancelRequestOf } from './life-cycle-model.js';
import { parseJsonRecord } from './versions.js';

/** `queue` is the key prefix of the job's queue. A child for which the job is waiting counts too. */
export function hasCompensationDue(
  keys: KeyView,
  queue: string,
  id: string,
  clusterVersion: number,
  ancestors: readonly string[] = [],
): boolean {
  if (!supports(clusterVersion, 'due-compensations') || ancestors.includes(queue + id)) return false;
  return (
    isDue(keys, queue, id) ||
    waitsOf(keys, queue, id).some(({ key, condition }) => {
      const child = condition?.child;
      if (!child || parentWaitOf(keys, queuePrefixOf(child.queue), child.id)?.key !== key) return false;
      return hasCompensationDue(keys, queuePrefixOf(child.queue), child.id, clusterVersion, [
        ...ancestors,
        queue + id,
      ]);
    })
  );
}

function isDue(keys: KeyView, queue: string, id: string): boolean {
  const has = (kind: string): boolean => keys.get(`${queue}${kind}/${id}`) !== null;
  const state = stateOf(keys, queue, id);
  const isClean = state?.name === 'failed' && parseJsonRecord(state.entry.value)['canceled'] === true;
  if ((state === null && !has('group')) || isDone(keys, queue, id) || isClean) return false;
  if (withdrawnKeysOf(keys, queue, id).includes(subkeyPrefix(queue, 'wait', id) + COMPENSATION_RECORD))
    return true;
  const request = cancelRequestOf(keys, queue, id);
  if (request === null) return false;
  const hasBegun = state?.name !== 'failed' && (state?.name === 'running' || has('tries') || has('crashes'));
  return hasBegun || !request.isAlone;
}
