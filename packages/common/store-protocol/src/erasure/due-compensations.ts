/** Keeps the erasure of a job from dropping a compensation. The client and the HTTP API share this. */
import { KvdError } from '@kvd/protocol';
import { jsonMembers } from '../json/json-scan.js';
import { prefixEnd } from '../prefix.js';
import { hasCancelRequest, type HistoryReader, readHistory } from '../queue/event-history.js';
import { mayHaveToCompensate } from '../queue/pending-retry.js';
import { QueueKeys } from '../queue/queue-changes.js';
import { type JobName, Relatives } from '../queue/relatives.js';
import { pendingRetryOf } from '../queue/reopen.js';
import { NO_CALLS } from '../queue/step-records.js';
import { COMPENSATION_RECORD, waitKey } from '../queue/waits.js';
import type { ErasureTarget } from './erasures.js';
import type { VersionReader } from './job-relatives.js';

/** A job that has one of these keys has been dispatched. */
const DISPATCH_KEYS = ['running', 'tries', 'crashes'] as const;

/**
 * `targets` are a job and its relatives.
 * @throws KvdError KVD_BAD_REQUEST: one of these jobs has a compensation due
 */
export async function checkNoCompensationDue(
  reader: VersionReader,
  targets: readonly ErasureTarget[],
): Promise<void> {
  const read = historyReaderOf(reader);
  for (const target of targets)
    if (target.type === 'job' && (await hasCompensationDue(read, target)))
      throw new KvdError(
        'KVD_BAD_REQUEST',
        `job '${target.id}' of queue '${target.queue}' has a compensation due, which the erasure would drop. Nothing was done. ` +
          "Wait until the job has ended, and retry it if its compensation has failed. To erase it regardless, pass 'force'",
      );
}

async function hasCompensationDue(read: HistoryReader, job: JobName): Promise<boolean> {
  const keys = new QueueKeys(job.queue);
  const valueOf = async (key: string): Promise<string | undefined> => {
    for await (const { value } of read({ key })) return value;
    return undefined;
  };
  const [isRequested, compensation] = await Promise.all([
    hasCancelRequest(read, keys, job.id),
    valueOf(keys.prefix + waitKey(job.id, COMPENSATION_RECORD)),
  ]);
  const failure = await valueOf(keys.keyOf('failed', job.id));
  if (failure !== undefined) {
    if (jsonMembers(failure).has('canceled')) return false;
    const history = await readHistory(read, keys, job.id);
    const retry = pendingRetryOf(history);
    if (isRequested)
      return retry?.uncompensated !== undefined || mayHaveToCompensate(new Relatives(read), job, history);
    // Without the record of a retry, the job has lost its worker.
    if (retry === undefined) return compensation !== undefined;
    const { steps, waits } = retry.compensations ?? NO_CALLS;
    return steps.length + waits.length > 0;
  }
  if (!isRequested && compensation === undefined) return false;
  if ((await valueOf(keys.keyOf('done', job.id))) !== undefined) return false;
  for (const kind of DISPATCH_KEYS) if ((await valueOf(keys.keyOf(kind, job.id))) !== undefined) return true;
  const { steps, waits } = await readHistory(read, keys, job.id);
  return steps.length > 0 || waits.length > (isRequested ? 1 : 0);
}

function historyReaderOf(reader: VersionReader): HistoryReader {
  return async function* read(range) {
    const from = Buffer.from('key' in range ? range.key : range.prefix);
    const versions =
      'key' in range ? [await reader.get(from)] : reader.current({ from, to: prefixEnd(from) });
    for await (const version of versions) {
      if (version === undefined) continue;
      const { key, value, modRevision } = version;
      yield { key: Buffer.from(key).toString(), value: Buffer.from(value).toString(), modRevision };
    }
  };
}
