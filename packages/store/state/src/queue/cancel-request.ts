/**
 * A job is canceled if it has a request to cancel. This file decides what each event does to that request, and nothing else changes it
 * (JOBS.md, "Requests to cancel"). No I/O.
 *
 * Rule J14: a worker can remove only a request that the parent has lifted by calling the job again, and a later request puts it back in force.
 * Why: the call takes effect when the next worker reopens the history, which may be long after the operator's next request.
 */
import { cancelRequestAfterV10 } from './earlier-versions/cancel-request-v10.js';
import type { QueueRules } from './queue-rules.js';
import type { CancelEvent, CancelRequest } from './wait-records.js';

/** Returns `request` itself if nothing changes, and null if the job has no request afterward. */
export function cancelRequestAfter(
  event: CancelEvent,
  request: CancelRequest | null,
  hasHistory: boolean,
  rules: QueueRules,
): CancelRequest | null {
  if (!rules.tracksCancelRequests) return cancelRequestAfterV10(event, request, hasHistory, rules);
  switch (event.type) {
    case 'request': {
      const { isFinal, isIdle, hasFailed } = event;
      if (request === null) return { isFinal, isDirect: !isFinal, wasIdle: isIdle, hadFailed: hasFailed };
      if (isFinal) return request.isFinal ? request : { ...request, isFinal };
      return request.isDirect ? request : { ...request, isDirect: true };
    }
    case 'release':
      // A release lists the steps that it cuts off, and a later worker begins no others before it receives the request.
      return request === null || request.wasIdle ? request : { ...request, wasIdle: true };
    case 'retry':
    case 'call':
      if (request !== null && event.type === 'retry' && rules.keepsCancelRequests)
        return {
          ...request,
          isDirect: request.isDirect || !request.isFinal,
          wasIdle: true,
          hadFailed: false,
        };
      // The place of the request in a history may matter, as when a compensation is repeated.
      if (request === null || !hasHistory || request.hadFailed) return null;
      return { isFinal: false, isDirect: false, wasIdle: true, hadFailed: false };
    case 'reopen':
      return request?.isFinal || request?.isDirect ? request : null;
  }
}
