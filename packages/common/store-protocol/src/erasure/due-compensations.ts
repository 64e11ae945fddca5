/**
 * Rule J22, for the steps of an erasure that precede its command: a dry run, and the relatives that only the history links to the job.
 * The replicas check the command itself. The client and the HTTP API share this.
 */
import { KvdError } from '@kvd/protocol';
import { jsonMembers } from '../json/json-scan.js';
import { prefixEnd } from '../prefix.js';
import { QueueKeys } from '../queue/queue-changes.js';
import type { JobName } from '../queue/relatives.js';
import { NO_CALLS, parseStep } from '../queue/step-records.js';
import {
  CALL_RECORD_PREFIX,
  CANCEL_REQUEST,
  COMPENSATION_RECORD,
  waitKey,
  waitsPrefix,
} from '../queue/waits.js';
import type { ErasureTarget } from './erasures.js';
import type { VersionReader } from './job-relatives.js';

/** Why a job is not deleted. */
export function compensationDueMessage({ queue, id }: JobName): string {
  return (
    `job '${id}' of queue '${queue}' or one of its descendants has a compensation due, which a deletion would drop, so it was not deleted. ` +
    "Wait until the job has ended. If its compensation has failed, 'kvctl queue retry' repeats that, or shows the commands to choose from. " +
    "To delete it regardless, pass 'force' ('--force' in kvctl)"
  );
}

/**
 * `targets` are a job and its relatives.
 * @throws KvdError KVD_BAD_REQUEST: one of these jobs has a compensation due
 */
export async function checkNoCompensationDue(
  reader: VersionReader,
  targets: readonly ErasureTarget[],
): Promise<void> {
  for (const target of targets)
    if (target.type === 'job' && (await hasCompensationDue(reader, target)))
      throw new KvdError('KVD_BAD_REQUEST', compensationDueMessage(target));
}

async function hasCompensationDue(reader: VersionReader, { queue, id }: JobName): Promise<boolean> {
  const keys = new QueueKeys(queue);
  const has = async (key: string): Promise<boolean> => (await reader.get(Buffer.from(key))) !== undefined;
  const failure = await reader.get(Buffer.from(keys.keyOf('failed', id)));
  const isClean = failure !== undefined && jsonMembers(Buffer.from(failure.value).toString()).has('canceled');
  if (isClean || (await has(keys.keyOf('done', id)))) return false;
  if (await has(keys.prefix + waitKey(id, COMPENSATION_RECORD))) return true;
  const request = keys.prefix + waitKey(id, CANCEL_REQUEST);
  if (!(await has(request))) return hasEarlierCompensationDue(reader, keys, id, failure !== undefined);
  for (const from of [keys.steps(id), keys.prefix + waitsPrefix(id)].map((prefix) => Buffer.from(prefix)))
    for await (const { key } of reader.current({ from, to: prefixEnd(from) }))
      if (Buffer.from(key).toString() !== request) return true;
  const dispatches = (['running', 'tries', 'crashes'] as const).map((kind) => has(keys.keyOf(kind, id)));
  return (await Promise.all(dispatches)).includes(true) && failure === undefined;
}

/** A worker of release 0.11.0 never deletes its call record of a compensation, so the replicas ignore that. */
async function hasEarlierCompensationDue(
  reader: VersionReader,
  keys: QueueKeys,
  id: string,
  hasFailed: boolean,
): Promise<boolean> {
  const record = Buffer.from(keys.prefix + waitKey(id, `${CALL_RECORD_PREFIX}compensation`));
  if ((await reader.get(record)) === undefined) return false;
  const from = Buffer.from(keys.steps(id));
  let last = '';
  for await (const { value } of reader.current({ from, to: prefixEnd(from) }))
    last = Buffer.from(value).toString();
  const { event } = parseStep(last) ?? {};
  if (!hasFailed || event?.type !== 'retry') return true;
  const { steps, waits } = event.compensations ?? NO_CALLS;
  return steps.length + waits.length > 0;
}
