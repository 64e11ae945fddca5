/** GET /v1/queues: one line for each queue that the token may read, with the number of jobs in each state. */
import { checkName, countsInRows, type QueuesPage, WITH_CANCELED_JOBS } from '@kvd/store-protocol';
import type { HttpCall } from '../../call.js';
import { sendJsonLines } from '../../json-lines.js';

/** With `?name=`, lists only that queue, and also counts its clean cancellations. */
export async function listQueues(call: HttpCall): Promise<void> {
  const { query } = call;
  const consistency = query.consistency();
  const name = query.bytes('name')?.toString() ?? null;
  if (name !== null) checkName('queue', name);
  const read = (after: string): Promise<QueuesPage> =>
    call.read('queues', { type: 'queues', ...consistency, name, after });
  const firstPage = await read(name === null ? '' : WITH_CANCELED_JOBS);
  await sendJsonLines(call, firstPage.revision, async function* lines() {
    for (let page = firstPage; ;) {
      const counts = name === null ? undefined : countsInRows(page.queues);
      yield counts === undefined ? page.queues : [counts];
      const lastQueue = page.queues.at(-1);
      if (!page.more || lastQueue === undefined) return;
      page = await read(lastQueue.name);
    }
  });
}
