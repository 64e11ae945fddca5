/** The HTTP routes that retry failed jobs. repair.ts in @kvd/store-protocol decides which retries are accepted. */
import { type HttpResponse, jsonResponse } from '@kvd/host';
import {
  errorMessage,
  hasChangedJob,
  isJobId,
  prefixEnd,
  prepareRetry,
  type RetryMode,
  retryModeOf,
  retryInOrder,
  type TxnParts,
} from '@kvd/store-protocol';
import { prepareMutation, revisionOfFirstAttempt } from '../../mutations.js';
import { firstPage, followPages, scanOf } from '../kv/scan-routes.js';
import { historyReader } from './job-history.js';
import { isSameJob } from './preconditions.js';
import type { QueueCall } from './queue-call.js';

/** POST …/ID/retry[?from=NAME[&revoke=kvd:cancel][&undone=NAME…][&standing=NAME…]|force]: retries a failed job, with its attempts reset. */
export async function retryJob(queue: QueueCall): Promise<HttpResponse> {
  const { query } = queue;
  const mode = retryModeOf({
    from: query.utf8('from'),
    force: query.flag('force'),
    revoke: query.utf8('revoke'),
    undone: query.list('undone'),
    standing: query.list('standing'),
  });
  // Called only to validate the headers, before anything is forgotten.
  prepareMutation(queue.call);
  const firstRevision = await revisionOfFirstAttempt(queue.call);
  if (firstRevision === Number.POSITIVE_INFINITY) {
    if (!(await prepare(queue, queue.id, mode))) return queue.notFound('failed job');
  } else if (await hadFailedBy(queue, firstRevision)) {
    // A repetition with the same Idempotency-Key gets the stored response, and must not reopen a later failure.
    await prepare(queue, queue.id, mode);
  }
  return queue.changeJob(queue.keys.change('retry', queue.id), 'failed job');
}

async function hadFailedBy({ call, keys, id }: QueueCall, revision: number): Promise<boolean> {
  const key = Buffer.from(keys.keyOf('failed', id));
  const { entry } = await call.read('entry', { type: 'get', key, revision: 0 });
  return entry !== null && entry.createRevision <= revision;
}

/** POST …/retry. The response lists the jobs that stay failed because their retry is refused. */
export async function retryAll(queue: QueueCall): Promise<HttpResponse> {
  const { keys } = queue;
  await queue.readJobs();
  // An attempt that continues an interrupted one leaves the jobs that have failed in between.
  const firstRevision = await revisionOfFirstAttempt(queue.call, queue.call.fingerprint().toString('hex'));
  const lastRevision = Math.min(firstRevision, queue.seenRevision ?? firstRevision);
  async function* failedJobs(): AsyncGenerator<{ id: string; record: string }> {
    const prefix = keys.keyOf('failed');
    const from = Buffer.from(prefix);
    const scan = scanOf(queue.call, { from, to: prefixEnd(from) });
    for await (const { entries } of followPages(queue.call, scan, await firstPage(queue.call, scan)))
      for (const { key, value, createRevision } of entries) {
        const id = Buffer.from(key).toString().slice(prefix.length);
        if (isJobId(id) && createRevision <= lastRevision)
          yield { id, record: Buffer.from(value).toString() };
      }
  }
  const idOfError = new Map<unknown, string>();
  const { retried, refusals } = await retryInOrder(
    failedJobs(),
    (id) =>
      prepare(queue, id, { type: 'all' }).catch((error: unknown) => {
        idOfError.set(error, id);
        throw error;
      }),
    async (id) => hasChangedJob(await queue.transact(ifSameJob(queue, id, keys.change('retry', id)))),
  );
  const refused = refusals.map((error) => ({ id: idOfError.get(error), message: errorMessage(error) }));
  return jsonResponse(200, { retried, ...(refused.length > 0 && { refused }) });
}

function ifSameJob({ keys, seenRevision }: QueueCall, id: string, txn: TxnParts): TxnParts {
  return { ...txn, compares: [...txn.compares, ...isSameJob(keys, id, seenRevision)] };
}

/** Returns false if the job is known not to be failed. */
async function prepare(queue: QueueCall, id: string, mode: RetryMode): Promise<boolean> {
  if (!isJobId(id)) return true;
  const access = {
    keys: queue.keys,
    read: historyReader(queue),
    commit: (txn: TxnParts) => queue.commit(ifSameJob(queue, id, txn)),
  };
  return prepareRetry(access, id, mode);
}
