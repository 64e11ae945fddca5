/**
 * Sends all changes that come over HTTP: applies the headers to the command, and turns the result into an
 * answer. A write without an Idempotency-Key gets a number in the session of this process (own-session.ts),
 * so it is sent again when its leader is gone. Its outcome is unknown (504) only when this replica never
 * learns the answer.
 */
import type { IncomingMessage } from 'node:http';
import {
  type Command,
  type CommandResult,
  encodeCommand,
  ERRORS,
  type MutateRequest,
  NO_ORIGIN,
  type Origin,
  type Response,
  resultJson,
} from '@kvd/protocol';
import type { Call } from './call.js';
import { bad, idempotencyKeyOf, noteOf, timeoutOf } from './query.js';
import { type Answer, errorAnswer, jsonAnswer } from './respond.js';

/** Turns a result that is not an error into an answer. */
export type Tell = (result: Success) => Answer;
export type Success = Exclude<CommandResult, { type: 'error' }>;
/** A command without its origin, which is added here. */
export type Mutation = WithoutOrigin<Command>;
type WithoutOrigin<C> = C extends { readonly origin: Origin } ? Omit<C, 'origin'> : never;

const tellAll: Tell = (result) =>
  jsonAnswer(200, result.type === 'done' ? { status: 'ok' } : resultJson(result));

/**
 * Checks the headers of a write before its body is read. Returns a function that sends a command with them.
 * `tell` turns the result into an answer. Errors are answered here.
 */
export function readMutation(
  { requester, request }: Call,
  reasonOf = (given: string): string => given,
): (command: Mutation, tell?: Tell) => Promise<Answer> {
  refuseConditions(request);
  const timeoutMs = timeoutOf(request);
  const idempotencyKey = idempotencyKeyOf(request);
  const { principal, reason: given } = noteOf(request);
  const reason = reasonOf(given);
  const client = request.socket;
  return async (mutation, tell = tellAll) => {
    const encode = (origin: Origin): Uint8Array => {
      const command = encodeCommand({ ...mutation, origin });
      return principal + reason === ''
        ? command
        : encodeCommand({ type: 'noted', principal, reason, command });
    };
    if (idempotencyKey === undefined)
      return tellOutcome(await requester.session.mutate(timeoutMs, encode, client), tell);
    const command = encodeCommand({ type: 'keyed', idempotencyKey, command: encode(NO_ORIGIN) });
    return tellOutcome(await requester.request({ type: 'mutate', timeoutMs, command }, client), tell);
  };
}

/** Sends a command once, with a number in the session of this process. */
export function send({ requester, timeoutMs, request }: Call, mutation: Mutation): Promise<Response> {
  return requester.session.mutate(
    timeoutMs,
    (origin) => encodeCommand({ ...mutation, origin }),
    request.socket,
  );
}

/** Refuses conditions in headers. Ignoring one would do a write that nobody wanted. */
function refuseConditions({ headers }: IncomingMessage): void {
  for (const name of ['if-match', 'if-none-match', 'if-unmodified-since'])
    if (headers[name] !== undefined) throw bad(`${name} is not supported: use ?if_absent or ?if_revision=N`);
}

/** Sends a command that may be done twice and changes no key, without an idempotency key or a note. */
export async function repeatable(
  { requester, timeoutMs, request }: Call,
  command: Command,
  tell: Tell = tellAll,
): Promise<Answer> {
  const asked: MutateRequest = { type: 'mutate', timeoutMs, command: encodeCommand(command) };
  return tellOutcome(await requester.request(asked, request.socket), tell);
}

/** Turns the error of a change into an answer, which says when the outcome is unknown. */
export function errorOf({ code, message, outcome }: Extract<Response, { type: 'error' }>): Answer {
  const lost = outcome === 'unknown' && ERRORS[code].httpStatus === 503;
  return errorAnswer(lost ? 'KVD_OUTCOME_UNKNOWN' : code, message);
}

function tellOutcome(response: Response, tell: Tell): Answer {
  if (response.type === 'error') return errorOf(response);
  if (response.type !== 'result') throw new Error(`a mutation was answered with "${response.type}"`);
  const { result } = response;
  return result.type === 'error' ? errorAnswer(result.code, result.message) : tell(result);
}
