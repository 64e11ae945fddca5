/** What an event does to a request to cancel in releases 0.6.0 to 0.8.0, whose requests can only be final. */
import type { QueueRules } from '../queue-rules.js';
import type { CancelEvent, CancelRequest } from '../wait-records.js';

const ORDINARY: CancelRequest = { isFinal: false, isDirect: false, wasIdle: false, hadFailed: false };

export function cancelRequestAfterV10(
  event: CancelEvent,
  request: CancelRequest | null,
  hasHistory: boolean,
  rules: QueueRules,
): CancelRequest | null {
  switch (event.type) {
    case 'request': {
      const isChange = request === null || (event.isFinal && !request.isFinal && !hasHistory);
      return isChange ? { ...ORDINARY, isFinal: event.isFinal } : request;
    }
    case 'release':
      return request;
    case 'retry':
    case 'call':
      if (request === null || !rules.hasFinalCancellation) return request;
      if (!hasHistory) return null;
      return request.isFinal ? ORDINARY : request;
    case 'reopen':
      return null;
  }
}
