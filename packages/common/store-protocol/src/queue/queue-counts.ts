/**
 * How the request `queues` counts the clean cancellations of one queue (rule J21). Only this file knows how they travel.
 *
 * A row of the response has a fixed length, so they are the field `failed` of a second row. A replica that has no such jobs sends none.
 */
import type { QueueSummary } from '../requests/responses.js';

/** The value of `after` that asks for the second row. The request has no other use for that field if it names a queue. */
export const WITH_CANCELED_JOBS = 'canceled';

export function rowsOfQueue(summary: QueueSummary, canceled: number): QueueSummary[] {
  const none = { name: summary.name, waiting: 0, delayed: 0, running: 0, suspended: 0 };
  return canceled === 0 ? [summary] : [summary, { ...none, failed: canceled }];
}

/** Undefined if the queue does not exist. `canceled` is missing if there are no such jobs. */
export function countsInRows([summary, canceled]: readonly QueueSummary[]):
  | (QueueSummary & { readonly canceled?: number })
  | undefined {
  return summary && { ...summary, ...(canceled && { canceled: canceled.failed }) };
}
