/** What the daemon adds to the responses of @kvd/host: the reasons of errors, and server-sent events. */
import { COMMON_HEADERS, errorJsonResponse, type HttpResponse } from '@kvd/host';
import { type ErrorCode, KvdError, reasonOf } from '@kvd/store-protocol';

export const EVENT_STREAM_HEADERS = {
  ...COMMON_HEADERS,
  'Content-Type': 'text/event-stream',
  // Otherwise nginx buffers events until it has a few KiB.
  'X-Accel-Buffering': 'no',
};

/** Builds the response for an error code, with the matching HTTP status. */
export function httpErrorResponse(
  code: ErrorCode,
  message: string,
  headers: HttpResponse['headers'] = {},
): HttpResponse {
  return errorJsonResponse(code, message, { reason: reasonOf({ code, message }) }, headers);
}

/** Converts an exception thrown by a handler to a response. */
export function exceptionResponse(error: unknown): HttpResponse {
  if (error instanceof KvdError) return httpErrorResponse(error.code, error.message);
  return httpErrorResponse('KVD_INTERNAL', 'internal error: see the log of this replica');
}
