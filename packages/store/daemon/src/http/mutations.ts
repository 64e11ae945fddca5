/**
 * Submits the writes (mutations) of all HTTP routes to the replica, and converts their results to HTTP responses.
 *
 * A write is applied at most once, even if it is resubmitted after a leader failure. It is deduplicated by the client's
 * Idempotency-Key header, if there is one. Otherwise this process numbers the write in a client session that it keeps
 * on behalf of its HTTP clients (gateway-session.ts). The outcome is unknown (504) only if this replica never learns
 * the result.
 */
import { createHash } from 'node:crypto';
import type { IncomingMessage } from 'node:http';
import { type HttpResponse, jsonResponse } from '@kvd/host';
import {
  type Command,
  type CommandResult,
  encodeCommand,
  KvdError,
  type MutateRequest,
  NO_ORIGIN,
  type Origin,
  type Response,
  resultJson,
  type Revision,
  writeErrorCodeOf,
} from '@kvd/store-protocol';
import { expectResponse, type HttpCall } from './call.js';
import { badRequest } from './query.js';
import { httpErrorResponse } from './respond.js';
import { submitTraced } from './trace-headers.js';

/** Converts a successful result to a response. */
export type ResultRenderer = (result: SuccessResult) => HttpResponse;
export type SuccessResult = Exclude<CommandResult, { type: 'error' }>;
export type TxnResult = Extract<CommandResult, { type: 'txn' }>;
export type CommandKey = Omit<Extract<Command, { type: 'keyed' }>, 'type' | 'command'>;
/** A command without its origin (session and sequence number), which is added here. */
export type Mutation = WithoutOrigin<Command>;
type WithoutOrigin<C> = C extends { readonly origin: Origin } ? Omit<C, 'origin'> : never;

const renderFullResult: ResultRenderer = (result) =>
  jsonResponse(200, result.type === 'done' ? { status: 'ok' } : resultJson(result));

/**
 * Rejects a conditional request, and returns a function that submits the command. That
 * function's `render` converts a successful result to a response; errors are converted here.
 * @param reasonOf maps the client's Kvd-Reason header to the reason that the history records for the change
 * @param usesIdempotencyKey false for the preliminary writes of a request, because a key identifies only one command
 */
export function prepareMutation(
  call: HttpCall,
  reasonOf = (clientReason: string): string => clientReason,
  usesIdempotencyKey = true,
): (command: Mutation, render?: ResultRenderer) => Promise<HttpResponse> {
  rejectConditionalHeaders(call.request);
  const { idempotencyKey } = call.headers;
  const key = usesIdempotencyKey && idempotencyKey !== undefined ? { idempotencyKey } : undefined;
  const reason = reasonOf(call.headers.reason);
  return async (mutation, render = renderFullResult) =>
    renderOutcome(await sendMutation(call, mutation, key, reason), render);
}

/**
 * For a request that consists of several writes: the revision at which its Idempotency-Key was first seen, or infinity
 * if it has none. An empty transaction under a derived key stores that revision.
 * @param parameters if given, only attempts with the same parameters count
 * @throws KvdError
 */
export async function revisionOfFirstAttempt(call: HttpCall, parameters = ''): Promise<Revision> {
  const key = call.headers.idempotencyKey;
  if (key === undefined) return Number.POSITIVE_INFINITY;
  const result = await sendQuery(call, {
    type: 'keyed',
    idempotencyKey: createHash('sha256').update(`first attempt of ${parameters}`).update(key).digest(),
    command: encodeCommand({ type: 'txn', origin: NO_ORIGIN, compares: [], success: [], failure: [] }),
  });
  if (result.type !== 'txn') throw new Error(`unexpected result of a transaction: "${result.type}"`);
  return result.revision;
}

/**
 * The stored result of the write that this token sent with the request's Idempotency-Key, or null if there is none.
 * If there is none, the key can no longer be used, so ask only after a sign that it has been.
 * @throws KvdError
 */
export async function storedResultOf(call: HttpCall): Promise<CommandResult | null> {
  const { idempotencyKey } = call.headers;
  if (idempotencyKey === undefined) return null;
  const result = await sendQuery(call, { type: 'keyed-outcome', idempotencyKey });
  if (result.type !== 'outcome') throw new Error(`unexpected result of an outcome query: "${result.type}"`);
  return result.outcome.status === 'applied' ? result.outcome.result : null;
}

/** Submits a command that concerns only an idempotency key, and so fails like a read. @throws KvdError */
export async function sendQuery(
  { requester, timeoutMs, request }: HttpCall,
  command: Command,
): Promise<SuccessResult> {
  const mutateRequest: MutateRequest = { type: 'mutate', timeoutMs, command: encodeCommand(command) };
  return successOf(expectResponse(await requester.request(mutateRequest, request.socket), 'result'));
}

/** Submits a write with its author and reason. It is deduplicated by `key`, or else by this process's session. */
export function sendMutation(
  { requester, request, headers }: HttpCall,
  mutation: Mutation,
  key?: CommandKey,
  reason = headers.reason,
): Promise<Response> {
  const { timeoutMs, principal } = headers;
  return submitTraced(headers.trace, mutation, (traced) => {
    const encode = (origin: Origin): Uint8Array => {
      const command = encodeCommand({ origin, ...traced });
      return principal + reason === ''
        ? command
        : encodeCommand({ type: 'noted', principal, reason, command });
    };
    if (key === undefined) return requester.session.mutate(timeoutMs, encode, request.socket);
    const command = encodeCommand({ type: 'keyed', ...key, command: encode(NO_ORIGIN) });
    return requester.request({ type: 'mutate', timeoutMs, command }, request.socket);
  });
}

/** @throws KvdError if the write was not executed, or its outcome is unknown */
export function successOf(response: Response): SuccessResult {
  if (response.type === 'error')
    throw new KvdError(writeErrorCodeOf(response), response.message, response.outcome);
  if (response.type !== 'result') throw new Error(`unexpected response to a write: "${response.type}"`);
  if (response.result.type === 'error') throw new KvdError(response.result.code, response.result.message);
  return response.result;
}

/** Rejects conditional headers. Ignoring one would perform a write that the client did not intend. */
function rejectConditionalHeaders({ headers }: IncomingMessage): void {
  for (const name of ['if-match', 'if-none-match', 'if-unmodified-since'])
    if (headers[name] !== undefined)
      throw badRequest(`${name} is not supported: use ?if_absent or ?if_revision=N`);
}

/** Submits a command that is safe to repeat and changes no key, without an idempotency key, an author or a reason. */
export async function sendIdempotent(
  { requester, timeoutMs, request }: HttpCall,
  command: Command,
  render: ResultRenderer = renderFullResult,
): Promise<HttpResponse> {
  const mutateRequest: MutateRequest = { type: 'mutate', timeoutMs, command: encodeCommand(command) };
  return renderOutcome(await requester.request(mutateRequest, request.socket), render);
}

/** Converts the error of a write to a response, which indicates if the outcome is unknown. */
export function writeErrorResponse(error: Extract<Response, { type: 'error' }>): HttpResponse {
  return httpErrorResponse(writeErrorCodeOf(error), error.message);
}

function renderOutcome(response: Response, render: ResultRenderer): HttpResponse {
  if (response.type === 'error') return writeErrorResponse(response);
  if (response.type !== 'result') throw new Error(`unexpected response to a write: "${response.type}"`);
  const { result } = response;
  return result.type === 'error' ? httpErrorResponse(result.code, result.message) : render(result);
}
