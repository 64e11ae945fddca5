/** Reads the event history of a job (WORKFLOWS.md, "The event history"): for operators, and for the worker that takes it. */
import type { HttpResponse } from '@kvd/host';
import {
  carryOutRetry,
  dueRetryOf,
  type AttemptReference,
  historyJson,
  type HistoryReader,
  isStepResult,
  joinJsonMembers,
  jsonMembers,
  JsonText,
  KvdError,
  pendingRetryOf,
  prefixEnd,
  rangeOfKey,
  readHistory,
  recordStepOperation,
  RETRY_STEP,
  retryEventFor,
  type ScanRequest,
  stepsInNotes,
  type StoredHistory,
  type StoredJob,
  trailingFailuresOf,
  type TxnOperation,
  type TxnParts,
} from '@kvd/store-protocol';
import { MIB } from '../../../options/units.js';
import { sendJsonLines } from '../../json-lines.js';
import { continuedAt } from '../../query.js';
import { firstPage, followPages, scanOf } from '../kv/scan-routes.js';
import type { QueueCall } from './queue-call.js';

/** The replica holds a whole history in memory in order to sort it. */
const HISTORY_BYTES_MAX = 256 * MIB;

/** Linearizable, unless `options` says otherwise. The reader throws KVD_TOO_LARGE after `bytesMax` in all. */
export function historyReader(
  { call }: QueueCall,
  options: Partial<ScanRequest> = {},
  bytesMax = Number.POSITIVE_INFINITY,
): HistoryReader {
  let bytes = 0;
  return async function* read(range) {
    const from = Buffer.from('key' in range ? range.key : range.prefix);
    const bounds = 'key' in range ? rangeOfKey(from) : { from, to: prefixEnd(from) };
    const scan = scanOf(call, { ...bounds, ...options });
    for await (const { entries } of followPages(call, scan, await firstPage(call, scan)))
      for (const { key, value, modRevision } of entries) {
        bytes += value.length;
        if (bytes > bytesMax)
          throw new KvdError(
            'KVD_TOO_LARGE',
            `the job's history takes more than ${bytesMax / MIB} MiB: read it with kvctl queue history`,
          );
        yield { key: Buffer.from(key).toString(), value: Buffer.from(value).toString(), modRevision };
      }
  };
}

/** GET …/ID/history[?last=N]: one event per line. */
export async function getJobHistory(queue: QueueCall): Promise<HttpResponse | void> {
  const { query } = queue;
  const last = query.integer('last') ?? Number.POSITIVE_INFINITY;
  const consistency = query.consistency();
  const { jobs, revision } = await queue.readJobs(undefined, consistency);
  if (jobs.length === 0) return queue.notFound('job');
  const snapshot = { ...continuedAt(revision, scanOf(queue.call, consistency)), revision };
  const read = historyReader(queue, snapshot, HISTORY_BYTES_MAX);
  const events = eventsJson(await readHistory(read, queue.keys, queue.id)).slice(-last);
  return sendJsonLines(queue.call, revision, async function* lines() {
    yield events;
  });
}

export function eventsJson(history: StoredHistory): string[] {
  return historyJson(history, ({ step, wait }) => ({
    signal: JSON.stringify(wait?.signal),
    revision: JSON.stringify((step ?? wait).revision || undefined),
  }));
}

export interface Replay {
  readonly job: StoredJob;
  readonly history: StoredHistory;
}

/**
 * Carries out what the last attempt has left for a retry, and returns the job with its history. Returns null if the job was
 * lost meanwhile.
 */
export async function prepareReplay(queue: QueueCall, job: StoredJob): Promise<Replay | null> {
  const { keys } = queue;
  const { id, claim } = job;
  if (!hasHistoryKeys(job))
    return { job, history: { steps: stepsInNotes(Buffer.from(job.notes).toString()), waits: [] } };
  const read = historyReader(queue);
  const history = await readHistory(read, keys, id);
  const retry = dueRetryOf(history, 'http');
  if (retry === undefined) return { job, history };
  // If the job is lost, these have no effect, and the read below shows that.
  const commit = (
    operations: readonly TxnOperation[],
    compares: TxnParts['compares'] = [],
  ): Promise<boolean> => {
    const claimed = keys.ifClaimed(id, claim, ...operations);
    return queue.commit({ ...claimed, compares: [...claimed.compares, ...compares] });
  };
  await carryOutRetry({ read, commit }, { queue: keys.queue, id, claim }, history, retry);
  const [reopened] = (await queue.readJobs({ type: 'job', id, waitsForEnd: false })).jobs;
  return reopened?.claim === claim ? { job: reopened, history: await readHistory(read, keys, id) } : null;
}

function hasHistoryKeys({ notes }: StoredJob): boolean {
  const fields = jsonMembers(Buffer.from(notes).toString());
  return ['storedSteps', 'waits', 'waitsOmitted'].some((name) => fields.has(name));
}

/**
 * Stores what a retry must reopen, before the job fails for good. The state machine retries the child of a repaired
 * workflow by itself, so only this record can reopen the child's failures.
 */
export async function storeRetryRecord(
  queue: QueueCall,
  job: StoredJob,
  attempt: AttemptReference,
): Promise<void> {
  if (!hasHistoryKeys(job)) return;
  const history = await readHistory(historyReader(queue), queue.keys, job.id);
  const { steps, waits } = trailingFailuresOf(history);
  if (steps.length + waits.length === 0 || pendingRetryOf(history) !== undefined) return;
  const event = retryEventFor({ steps, waits });
  const record = { name: RETRY_STEP, result: 'null', event: JSON.stringify(event) };
  const success = [recordStepOperation(attempt, record, { replaces: true })];
  await queue.transact({ compares: [], success, failure: [] }).catch((error: unknown) => {
    // A job must be able to fail even if there is no room for the record.
    if (!(error instanceof KvdError)) throw error;
  });
}

/** The field `steps` of a taken job. */
export function stepResultsOf({ steps }: StoredHistory): JsonText | undefined {
  const results = new Map(steps.filter(isStepResult).map(({ name, result }) => [name, result]));
  return results.size === 0 ? undefined : new JsonText(joinJsonMembers(results));
}
