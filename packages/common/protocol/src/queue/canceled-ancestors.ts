/** Finds out whether a failed child belongs to a canceled job. It has no request of its own if it had failed before that. */
import { KvdError } from '../errors.js';
import { parseRecordJson } from '../json/json-scan.js';
import { type HistoryReader, parseStoredWait, type StoredWait } from './event-history.js';
import { queuePrefix } from './queues.js';
import { CANCEL_REQUEST, waitKey } from './waits.js';

interface JobName {
  readonly queue: string;
  readonly id: string;
}

/** Links that a client wrote directly can form a cycle. */
const ANCESTORS_MAX = 256;

/** A child that was called after the request is a compensation, and does not count. Nor do the ancestors that the token may not read. */
export async function hasCanceledAncestor(read: HistoryReader, child: JobName): Promise<boolean> {
  let job = child;
  for (let count = 0; count < ANCESTORS_MAX; count += 1) {
    const link = await valueOf(read, `${queuePrefix(job.queue)}parent/${job.id}`);
    const { queue, id, name } = (parseRecordJson(link) ?? {}) as Record<string, unknown>;
    if (typeof queue !== 'string' || typeof id !== 'string' || typeof name !== 'string') return false;
    job = { queue, id };
    const request = await waitOf(read, job, CANCEL_REQUEST);
    if (request?.endMs === undefined) continue;
    const call = await waitOf(read, job, name);
    return call?.reopened === true || (call?.sinceMs ?? 0) <= request.endMs;
  }
  return false;
}

async function waitOf(read: HistoryReader, { queue, id }: JobName, name: string): Promise<StoredWait | null> {
  return parseStoredWait(name, await valueOf(read, queuePrefix(queue) + waitKey(id, name)));
}

/** Empty if the key does not exist, or may not be read. */
async function valueOf(read: HistoryReader, key: string): Promise<string> {
  try {
    for await (const { value } of read({ key })) return value;
  } catch (error) {
    if (!(error instanceof KvdError && error.code === 'KVD_FORBIDDEN')) throw error;
  }
  return '';
}
