/** The error responses of the OpenAPI document. Their codes come from the error catalog. */
import { ERROR_CODES, ERRORS } from '@kvd/store-protocol';
import type { TableRoute } from '../route.js';
import { json, type Success } from './content.js';
import { boolean, component, integer, object, string } from './json-schema.js';

/** The code is not an enum, so that a generated client can still parse an error whose code was added later. */
export const ERROR = component(
  'Error',
  'An error. Codes are stable, and messages may change.',
  object(
    { code: { ...string('Such as `KVD_NOT_FOUND`.'), pattern: '^KVD_[A-Z_]+$' }, message: string() },
    {
      reason: string(
        'Tells apart some errors with the same code: `protected-mode`, `quota-exceeded`, `token-required`, `unread-signals` or ' +
          '`unknown-member-change`. It is stable.',
      ),
      resumeRevision: integer('For a watch: the first revision from which a new watch can start.'),
      starting: boolean('True while the replica is starting.'),
    },
  ),
);

export const COMPACTED = { 410: 'The history no longer includes the revision.' };

const ANY_OPERATION = {
  400: 'The request is invalid.',
  401: 'The token or the client certificate is missing or invalid.',
  403: 'The token lacks a permission or exceeds its quota, or the origin of the request is not allowed.',
  429: 'A rate limit or a concurrency limit was reached. Nothing was done.',
  503: 'The replica cannot serve the request now. Nothing was done.',
};
const ANY_BODY = { 413: 'The request exceeds a size limit.' };
const ANY_WRITE = { 504: 'The outcome is unknown: the write may have been applied.' };
const IDEMPOTENCY_CONFLICT = 'The `Idempotency-Key` was already used for a different request.';

/** All error responses of a route, by status. */
export function errorResponsesOf(route: TableRoute): Record<string, Success> {
  const meanings: Record<string, string> = {
    ...ANY_OPERATION,
    ...(route.body !== undefined && ANY_BODY),
    ...(route.method !== 'GET' && route.headers !== undefined && ANY_WRITE),
    ...route.errors,
  };
  if (route.headers?.['Idempotency-Key'] !== undefined)
    meanings[409] = `${meanings[409] ?? ''} ${IDEMPOTENCY_CONFLICT}`.trim();
  const responses = Object.entries(meanings).map(
    ([status, meaning]) => [status, errorResponse(Number(status), meaning)] as const,
  );
  return { ...Object.fromEntries(responses), default: json('Another error.', ERROR) };
}

function errorResponse(status: number, meaning: string): Success {
  const response = json(meaning, ERROR);
  if (status !== 429 && status !== 503) return response;
  const retryAfter = { required: true, schema: integer('The number of seconds to wait before a retry.') };
  return { ...response, headers: { 'Retry-After': retryAfter } };
}

/** A Markdown table of the error codes of each status. */
export function errorCodeTable(): string {
  const statuses = [...new Set(ERROR_CODES.map((code) => ERRORS[code].httpStatus))].sort((a, b) => a - b);
  const rows = statuses.map((status) => {
    const codes = ERROR_CODES.filter((code) => ERRORS[code].httpStatus === status);
    return `| ${status} | \`${codes.join('`, `')}\` |`;
  });
  return ['| status | codes |', '|---|---|', ...rows].join('\n');
}
