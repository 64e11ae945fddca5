/**
 * The HTTP routes of the option `clients` (docs/guide/LOG-CLIENTS.md). HTTP has no sessions, so a command is one call of
 * `log.submit()` at this replica, and a retry needs an Idempotency-Key.
 */
import type { IncomingMessage } from 'node:http';
import {
  drained,
  errorJsonResponse,
  EventStream,
  type HttpExchange,
  readBody,
  reserveResponse,
  sendResponse,
} from '@kvd/host';
import type { MachineReplica, UncertainLogEntry } from '@kvd/machine';
import { KvdError, messageOf, VALUE_BYTES_MAX, writeErrorCodeOf } from '@kvd/protocol';
import {
  decodeOutcome,
  EncodedValue,
  encodeValue,
  errorOf,
  parseJsonValue,
  prepareValue,
  refusalOf,
  rejectionFieldsOf,
  withIdCaveat,
  valueToJson,
} from '@kvd/protocol/machine';
import { performance } from '@kvd/socket';
import { pathOf, timeoutOf } from '../admin/request.js';
import { CALL_OVERHEAD_BYTES } from './admission.js';
import { type Client, type ClientService, errorForClient } from './client-service.js';
import { type CursorOptions, entrySource } from './cursor-sources.js';
import { asMessages, eventSource } from './event-source.js';
import { type CursorSource, IDLE_PAGE_MS } from './page-cursor.js';

const PREFIX = '/v1/log/';
const COMMANDS_PATH = '/v1/log/commands';
const QUERIES_PREFIX = '/v1/log/queries/';
const ENTRIES_PATH = '/v1/log/entries';
const EVENTS_PATH = '/v1/log/events';
const JSON_HEADERS = { 'Content-Type': 'application/json' };
const utf8 = new TextDecoder('utf-8', { fatal: true, ignoreBOM: true });

export interface HttpCall extends HttpExchange {
  readonly service: ClientService;
  readonly client: Client;
}

export function isClientRequest(request: IncomingMessage): boolean {
  return pathOf(request).startsWith(PREFIX);
}

/** @throws KvdError, for the caller to send */
export async function respondToClient(call: HttpCall): Promise<void> {
  const { request, response, client, service } = call;
  const path = pathOf(request);
  const isStream = path === ENTRIES_PATH || path === EVENTS_PATH;
  if (path !== COMMANDS_PATH && !isStream && !path.startsWith(QUERIES_PREFIX))
    throw new KvdError(
      'KVD_NOT_FOUND',
      `there is no such route; use POST ${COMMANDS_PATH}, POST ${QUERIES_PREFIX}NAME, GET ${EVENTS_PATH} or GET ${ENTRIES_PATH}`,
    );
  const method = isStream ? 'GET' : 'POST';
  if (request.method !== method) {
    response.setHeader('Allow', method);
    throw new KvdError('KVD_METHOD_NOT_ALLOWED', `${path} takes only ${method}`);
  }
  if (path === ENTRIES_PATH)
    return stream(call, entrySource(cursorOptionsOf(request, 'unknown_outcomes'), messageOfEntry));
  if (path === EVENTS_PATH) {
    const { from, follow } = cursorOptionsOf(request);
    return stream(call, eventSource(service, client.caller, { from, follow }, asMessages));
  }
  if (request.url !== path) parametersOf(request, []);
  const timeoutMs = timeoutOf(request);
  const body = await readBody(call, VALUE_BYTES_MAX);
  const startMs = performance.now();
  const bytes = CALL_OVERHEAD_BYTES + body.length;
  service.countBytes('in', body.length);
  client.quota.acquire(bytes);
  try {
    if (path === COMMANDS_PATH) await submit(call, body, timeoutMs);
    else await query(call, percentDecoded(path.slice(QUERIES_PREFIX.length)), body, timeoutMs);
  } finally {
    client.quota.release(bytes);
    service.metrics.onAnswered(startMs);
  }
}

/** Returns false, and sends nothing, if the replica has no room for the response. */
function sendJson(call: HttpCall, body: string): boolean {
  const bytes = Buffer.byteLength(body);
  if (!reserveResponse(call, bytes)) return false;
  call.service.countBytes('out', bytes);
  sendResponse(call.request, call.response, { status: 200, headers: JSON_HEADERS, body });
  return true;
}

/**
 * Sends the error in the form of the store's HTTP API. The fields of a Rejection follow, unless they have the name of one of those, or
 * the replica has no room for them.
 */
export function sendError(exchange: HttpExchange, error: KvdError): void {
  const { code, message, ...details } = errorFieldsOf(error);
  const full = errorJsonResponse(code, message, { ...rejectionFieldsOf(error), ...details });
  const hasRoom = reserveResponse(exchange, full.body.length);
  sendResponse(
    exchange.request,
    exchange.response,
    hasRoom ? full : errorJsonResponse(code, message, details),
  );
}

function errorFieldsOf(error: KvdError) {
  const { message, index, nextIndex } = error;
  return {
    code: writeErrorCodeOf(error),
    message,
    ...(index !== undefined && { index }),
    ...(nextIndex !== undefined && { nextIndex }),
  };
}

async function submit(call: HttpCall, body: Buffer, timeoutMs: number): Promise<void> {
  const { replica } = call.service;
  const id = idempotencyKeyOf(call.request);
  const { command, refusal } = checked(call, body);
  let result: unknown;
  try {
    result = await (refusal === null
      ? replica.submit(command, id === undefined ? { timeoutMs } : { timeoutMs, id })
      : firstResultOf(replica, command, id, timeoutMs, refusal));
  } catch (error) {
    throw id === undefined ? error : withIdCaveat(errorForClient(error));
  }
  if (!sendJson(call, `{"result":${valueToJson(result)}}\n`))
    throw new KvdError(
      'KVD_OUTCOME_UNKNOWN',
      'the command was applied, but too many bytes are in transit to send its result; a repetition with the same Idempotency-Key gets it',
    );
}

/** The check sees only what submit() accepts, and cannot change what is submitted. @throws KvdError if the body is no command */
function checked(
  { service, client }: HttpCall,
  body: Buffer,
): { command: EncodedValue; refusal: KvdError | null } {
  const value = parseJsonValue(textOf(body, 'the body'), 'the body');
  const command = new EncodedValue(value);
  service.metrics.calls.submit += 1;
  try {
    service.check(value, client.caller);
    return { command, refusal: null };
  } catch (error) {
    const { code, message } = refusalOf(error);
    return { command, refusal: new KvdError(code, message) };
  }
}

/** Rule C8: a command that was applied with its id gets its first result, although the check refuses it now. @throws KvdError */
async function firstResultOf(
  replica: MachineReplica,
  command: EncodedValue,
  id: string | undefined,
  timeoutMs: number,
  refusal: KvdError,
): Promise<unknown> {
  if (id === undefined) throw refusal;
  const bytes = encodeValue(command);
  const stored = await replica.read(() => replica.state?.metadata.ids.outcomeOf({ id, bytes }), {
    timeoutMs,
  });
  const outcome = stored ? decodeOutcome(stored) : null;
  if (outcome?.type === 'returned') return outcome.value;
  throw outcome?.type === 'failed' ? errorOf(outcome) : refusal;
}

function query(call: HttpCall, name: string, body: Buffer, timeoutMs: number): Promise<void> {
  const { service, client, response } = call;
  service.metrics.calls.query += 1;
  return new Promise((resolve, reject) => {
    const running = service.queries.run({
      name,
      caller: client.caller,
      readMs: timeoutMs,
      timeoutMs,
      decodeArguments: () => {
        const args = body.length === 0 ? undefined : parseJsonValue(textOf(body, 'the body'), 'the body');
        prepareValue(args, 'the argument');
        return args;
      },
      hasRoom: () => true,
      onResult: (result, index) => {
        // JSON would silently turn a Map into an empty object.
        prepareValue(result, 'the result of the query');
        const isSent = sendJson(call, `{"index":${index},"result":${valueToJson(result)}}\n`);
        if (isSent) resolve();
        return isSent;
      },
      onError: reject,
    });
    if (response.destroyed) running.cancel();
    else response.once('close', () => running.cancel());
  });
}

/** An error before the first page is thrown, and a later one is an event of type `ended`. */
async function stream<Value>(
  call: HttpCall,
  source: CursorSource<{ readonly text: string }, Value>,
): Promise<void> {
  const { service, client, response } = call;
  const cursor = service.openCursor(client, source);
  const messages = new EventStream(call);
  let text = '\n\n';
  response.once('close', () => cursor.close());
  try {
    // The headers do not wait for a command.
    for (let waitMs = 0; !messages.isClosed; waitMs = IDLE_PAGE_MS) {
      const { items, isLast } = await cursor.take(waitMs);
      if (!response.headersSent) messages.begin({ Connection: 'close' });
      text = items.length > 0 ? items.map((item) => item.text).join('') : ': keep-alive\n\n';
      if (source.guard === 'entries') service.metrics.calls.entries += items.length;
      service.countBytes('out', Buffer.byteLength(text));
      const mayContinue = messages.write(text);
      if (isLast) messages.end();
      else if (!mayContinue) await drained(response);
    }
  } catch (error) {
    if (!response.headersSent) throw error;
    // A client discards a message that the connection has cut off.
    if (text.endsWith('\n\n')) messages.end(errorFieldsOf(errorForClient(error)));
    else response.destroy();
  } finally {
    cursor.close();
  }
}

function messageOfEntry(entry: UncertainLogEntry): readonly [{ readonly text: string }, number] {
  const text = `id: ${entry.index}\ndata: ${valueToJson(entry)}\n\n`;
  return [{ text }, Buffer.byteLength(text)];
}

/** A client that reconnects repeats its URL, and reports in Last-Event-ID how far it got. Some send an empty id until they have one. */
function cursorOptionsOf(request: IncomingMessage, ...otherNames: string[]): CursorOptions {
  const parameters = parametersOf(request, ['from', 'follow', ...otherNames]);
  const flag = (name: string, fallback: boolean): boolean => {
    const text = parameters.get(name) ?? String(fallback);
    if (text === 'true' || text === 'false') return text === 'true';
    throw new KvdError('KVD_BAD_REQUEST', `${name} must be true or false`);
  };
  const [from, lastId] = [parameters.get('from'), request.headers['last-event-id'] ?? ''];
  const first = from === null ? undefined : indexIn(from, 'from', 1);
  return {
    from: lastId === '' ? first : indexIn(String(lastId), 'Last-Event-ID', 0) + 1,
    follow: flag('follow', true),
    unknownOutcomes: flag('unknown_outcomes', false),
  };
}

function indexIn(text: string, name: string, min: number): number {
  if (/^\d+$/.test(text) && Number(text) >= min && Number(text) < Number.MAX_SAFE_INTEGER)
    return Number(text);
  throw new KvdError(
    'KVD_BAD_REQUEST',
    `${name} must be the index of a command, an integer of at least ${min}`,
  );
}

function parametersOf(request: IncomingMessage, names: readonly string[]): URLSearchParams {
  const parameters = new URLSearchParams((request.url ?? '').slice(pathOf(request).length + 1));
  const remedy =
    names.length > 0 ? `valid parameters: ${names.join(', ')}` : 'send the value as JSON in the body';
  for (const name of parameters.keys())
    if (!names.includes(name))
      throw new KvdError('KVD_BAD_REQUEST', `unknown parameter ${JSON.stringify(name)}; ${remedy}`);
  return parameters;
}

function idempotencyKeyOf({ headers }: IncomingMessage): string | undefined {
  const key = headers['idempotency-key'];
  if (key === '') throw new KvdError('KVD_BAD_REQUEST', 'Idempotency-Key is empty');
  // Node.js decodes headers as Latin-1, so this recovers the bytes that were sent.
  return key === undefined ? undefined : textOf(Buffer.from(String(key), 'latin1'), 'Idempotency-Key');
}

function textOf(bytes: Uint8Array, what: string): string {
  try {
    return utf8.decode(bytes);
  } catch {
    throw new KvdError('KVD_BAD_REQUEST', `${what} is not valid UTF-8`);
  }
}

function percentDecoded(text: string): string {
  try {
    return decodeURIComponent(text);
  } catch (error) {
    throw new KvdError('KVD_BAD_REQUEST', `the name of the query is not valid: ${messageOf(error)}`);
  }
}
