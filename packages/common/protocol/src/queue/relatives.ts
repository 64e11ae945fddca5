/** Reads what a retry has to know about the ancestors and the children of a failed job. */
import { KvdError } from '../errors.js';
import { parseRecordJson } from '../json/json-scan.js';
import {
  type HistoryReader,
  parseStoredWait,
  readHistory,
  type StoredHistory,
  type StoredWait,
} from './event-history.js';
import { QueueKeys } from './queue-changes.js';
import { queuePrefix } from './queues.js';
import { CANCEL_REQUEST, PARENT_RECORD, waitKey } from './waits.js';

interface JobName {
  readonly queue: string;
  readonly id: string;
}

/** Links that a client wrote directly can form a cycle. */
const ANCESTORS_MAX = 256;

/**
 * True if an ancestor has been canceled, or has reopened its call and so decides itself whether the child runs again. A child that was
 * called after the request is a compensation, and does not count. Nor do the ancestors that the token may not read.
 */
export async function isHeldByAncestor(read: HistoryReader, child: JobName): Promise<boolean> {
  let job = child;
  for (let count = 0; count < ANCESTORS_MAX; count += 1) {
    const link = await valueOf(read, `${queuePrefix(job.queue)}parent/${job.id}`);
    const { queue, id, name } = (parseRecordJson(link) ?? {}) as Record<string, unknown>;
    if (typeof queue !== 'string' || typeof id !== 'string' || typeof name !== 'string') return false;
    job = { queue, id };
    const [request, call] = await Promise.all([waitOf(read, job, CANCEL_REQUEST), waitOf(read, job, name)]);
    if (call?.reopened === true) return true;
    if (request?.endMs !== undefined) return (call?.sinceMs ?? 0) <= request.endMs;
  }
  return false;
}

/** True if a structured workflow has called a child in this job. */
export async function isStructuredParent(read: HistoryReader, { queue, id }: JobName): Promise<boolean> {
  return (await valueOf(read, queuePrefix(queue) + waitKey(id, PARENT_RECORD))) !== '';
}

/** Returns the history of the child of a wait, or undefined if that child is not failed, may not be read, or has been read before. */
export type ChildReader = (wait: StoredWait) => Promise<StoredHistory | undefined>;

export function newChildReader(read: HistoryReader): ChildReader {
  const seen = new Set<string>();
  return async ({ child }) => {
    if (child === undefined) return undefined;
    const keys = new QueueKeys(child.queue);
    const key = keys.keyOf('failed', child.id);
    if (seen.has(key)) return undefined;
    seen.add(key);
    return (await valueOf(read, key)) === '' ? undefined : readHistory(read, keys, child.id);
  };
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
