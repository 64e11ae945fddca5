/**
 * The HTTP routes of the option `clients` (docs/guide/LOG-CLIENTS.md). HTTP has no sessions, so a command is one call of
 * `log.submit()` at this replica, and a retry needs an Idempotency-Key.
 */
import type { IncomingMessage, ServerResponse } from 'node:http';
import {
  COMMON_HEADERS,
  disconnectIfStalled,
  drained,
  errorJsonResponse,
  type HttpResponse,
} from '@kvd/host';
import type { MachineReplica, UncertainLogEntry } from '@kvd/machine';
import { KvdError, messageOf, VALUE_BYTES_MAX, writeErrorCodeOf } from '@kvd/protocol';
import {
  decodeOutcome,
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
import { type CursorOptions, IDLE_PAGE_MS } from './entry-cursor.js';

const PREFIX = '/v1/log/';
const COMMANDS_PATH = '/v1/log/commands';
const QUERIES_PREFIX = '/v1/log/queries/';
const ENTRIES_PATH = '/v1/log/entries';
const JSON_HEADERS = { 'Content-Type': 'application/json' };
const EVENT_STREAM_HEADERS = {
  ...COMMON_HEADERS,
  'Content-Type': 'text/event-stream',
  // Otherwise nginx buffers events until it has a few KiB.
  'X-Accel-Buffering': 'no',
  Connection: 'close',
};
const utf8 = new TextDecoder('utf-8', { fatal: true, ignoreBOM: true });

export interface HttpCall {
  readonly service: ClientService;
  readonly client: Client;
  readonly request: IncomingMessage;
  readonly response: ServerResponse;
}

export function isClientRequest(request: IncomingMessage): boolean {
  return pathOf(request).startsWith(PREFIX);
}

/** Returns null if it has sent the response itself. @throws KvdError */
export async function respondToClient(call: HttpCall): Promise<HttpResponse | null> {
  const { request, response, client, service } = call;
  const path = pathOf(request);
  if (path !== COMMANDS_PATH && path !== ENTRIES_PATH && !path.startsWith(QUERIES_PREFIX))
    throw new KvdError(
      'KVD_NOT_FOUND',
      `there is no such route; use POST ${COMMANDS_PATH}, POST ${QUERIES_PREFIX}NAME or GET ${ENTRIES_PATH}`,
    );
  const method = path === ENTRIES_PATH ? 'GET' : 'POST';
  if (request.method !== method) {
    response.setHeader('Allow', method);
    throw new KvdError('KVD_METHOD_NOT_ALLOWED', `${path} takes only ${method}`);
  }
  if (path === ENTRIES_PATH) return streamEntries(call);
  if (request.url !== path) parametersOf(request, []);
  const timeoutMs = timeoutOf(request);
  const startMs = performance.now();
  const bytes = CALL_OVERHEAD_BYTES + announcedBytesOf(request);
  client.quota.acquire(bytes);
  try {
    const body = await readBody(request);
    service.countBytes('in', body.length);
    const json = await (path === COMMANDS_PATH
      ? submit(call, body, timeoutMs)
      : query(call, body, timeoutMs));
    return { status: 200, headers: JSON_HEADERS, body: json };
  } finally {
    client.quota.release(bytes);
    service.metrics.onAnswered(startMs);
  }
}

/** The error in the form of the store's HTTP API. The fields of a Rejection follow, unless they have the name of one of those. */
export function errorToHttp(error: KvdError): HttpResponse {
  const { code, message, ...details } = errorFieldsOf(error);
  return errorJsonResponse(code, message, { ...rejectionFieldsOf(error), ...details });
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

async function submit(
  { service, client, request }: HttpCall,
  body: Buffer,
  timeoutMs: number,
): Promise<string> {
  const { replica } = service;
  const id = idempotencyKeyOf(request);
  const text = textOf(body, 'the body');
  const command = parseJsonValue(text, 'the body');
  service.metrics.calls.submit += 1;
  // The check sees only what submit() accepts, and cannot change what is submitted.
  prepareValue(command);
  let refusal: KvdError | null = null;
  try {
    service.check(JSON.parse(text), client.caller);
  } catch (error) {
    const { code, message } = refusalOf(error);
    refusal = new KvdError(code, message);
  }
  try {
    const result = await (refusal === null
      ? replica.submit(command, { timeoutMs, ...(id !== undefined && { id }) })
      : firstResultOf(replica, command, id, timeoutMs, refusal));
    return `{"result":${valueToJson(result)}}\n`;
  } catch (error) {
    throw id === undefined ? error : withIdCaveat(errorForClient(error));
  }
}

/** Rule C8: a command that was applied with its id gets its first result, although the check refuses it now. @throws KvdError */
async function firstResultOf(
  replica: MachineReplica,
  command: unknown,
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

async function query(
  { service, client, request }: HttpCall,
  body: Buffer,
  timeoutMs: number,
): Promise<string> {
  const name = percentDecoded(pathOf(request).slice(QUERIES_PREFIX.length));
  const args = body.length === 0 ? undefined : parseJsonValue(textOf(body, 'the body'), 'the body');
  prepareValue(args, 'the argument');
  service.metrics.calls.query += 1;
  const outcome = await service.query({ name, args, caller: client.caller, timeoutMs }, (result) => {
    // JSON would silently turn a Map into an empty object.
    prepareValue(result, 'the result of the query');
    return valueToJson(result);
  });
  if (outcome.type === 'failed') throw outcome.error;
  return `{"index":${outcome.index},"result":${outcome.result}}\n`;
}

/** Server-sent events. An error before the first page is an ordinary response, and a later one is an event of type `ended`. */
async function streamEntries({ service, client, request, response }: HttpCall): Promise<null> {
  const cursor = service.openCursor(client, cursorOptionsOf(request), eventOf);
  response.once('close', () => cursor.close());
  try {
    // The headers do not wait for a command.
    for (let waitMs = 0; !response.destroyed; waitMs = IDLE_PAGE_MS) {
      const { items, isLast } = await cursor.take(waitMs);
      if (!response.headersSent) response.writeHead(200, EVENT_STREAM_HEADERS);
      const text = items.length > 0 ? items.join('') : ': keep-alive\n\n';
      service.metrics.calls.entries += items.length;
      service.countBytes('out', Buffer.byteLength(text));
      const hasRoom = response.write(text);
      if (isLast) break;
      if (!hasRoom) await drained(response);
    }
    response.end();
  } catch (error) {
    if (!response.headersSent) throw error;
    response.end(`event: ended\ndata: ${JSON.stringify(errorFieldsOf(errorForClient(error)))}\n\n`);
  } finally {
    cursor.close();
  }
  disconnectIfStalled(response);
  return null;
}

function eventOf(entry: UncertainLogEntry): readonly [string, number] {
  const text = `id: ${entry.index}\ndata: ${valueToJson(entry)}\n\n`;
  return [text, text.length];
}

/** A client that reconnects repeats its URL, and reports in Last-Event-ID how far it got. */
function cursorOptionsOf(request: IncomingMessage): CursorOptions {
  const parameters = parametersOf(request, ['from', 'follow', 'unknown_outcomes']);
  const flag = (name: string, fallback: boolean): boolean => {
    const text = parameters.get(name) ?? String(fallback);
    if (text === 'true' || text === 'false') return text === 'true';
    throw new KvdError('KVD_BAD_REQUEST', `${name} must be true or false`);
  };
  const [from, lastId] = [parameters.get('from'), request.headers['last-event-id']];
  const first = from === null ? undefined : indexIn(from, 'from', 1);
  return {
    from: lastId === undefined ? first : indexIn(String(lastId), 'Last-Event-ID', 0) + 1,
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

/** A body of unknown length counts as the largest. @throws KvdError KVD_TOO_LARGE */
function announcedBytesOf({ headers }: IncomingMessage): number {
  if ('transfer-encoding' in headers) return VALUE_BYTES_MAX;
  const length = Number(headers['content-length'] ?? 0);
  if (length > VALUE_BYTES_MAX) throw tooLarge();
  return length;
}

/** An async iterator would take longer than the rest of a small request. */
function readBody(request: IncomingMessage): Promise<Buffer> {
  return new Promise((resolve, reject) => {
    const chunks: Buffer[] = [];
    let length = 0;
    request.on('data', (chunk: Buffer) => {
      length += chunk.length;
      if (length <= VALUE_BYTES_MAX) chunks.push(chunk);
      else if (length - chunk.length <= VALUE_BYTES_MAX) reject(tooLarge());
    });
    request.on('end', () => resolve(chunks.length === 1 ? (chunks[0] as Buffer) : Buffer.concat(chunks)));
    request.on('close', () => {
      if (!request.complete) reject(new KvdError('KVD_BAD_REQUEST', 'the body is incomplete'));
    });
  });
}

const tooLarge = (): KvdError =>
  new KvdError('KVD_TOO_LARGE', `the body is larger than ${VALUE_BYTES_MAX} bytes`);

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
