/** What the daemon adds to the responses of @kvd/host: the reasons of errors. */
import { errorJsonResponse, type HttpResponse } from '@kvd/host';
import { type ErrorCode, KvdError, reasonOf } from '@kvd/store-protocol';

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
