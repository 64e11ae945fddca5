/**
 * The wire format between a client and a replica of `kvd/log` (docs/internals/LOG-CLIENTS.md). A frame is one WebSocket
 * message with one or more items, each a MessagePack array that begins with a type number. The numbers never change.
 *
 *     [1, protocolVersion, …]       the client's hello, as in the store's protocol (handshake.ts)
 *     [5, protocolVersion, …]       the replica's welcome, likewise
 *     [2, requestId, request]       from the client. It chooses the id, from 1 on
 *     [2, requestId, response]      from the replica. Id 0 is an error that ends the connection
 */
import { KvdError } from '../errors.js';
import { IDEMPOTENCY_KEY_BYTES_MAX, PAGE_BYTES_MAX, PAGE_ENTRIES_MAX, VALUE_BYTES_MAX } from '../limits.js';
import {
  bin,
  bool,
  type Codec,
  codec,
  type Decoded,
  list,
  type OneOf,
  optional,
  record,
  str,
  uint,
  Union,
} from '../msgpack/codec.js';
import { identifier } from '../msgpack/identifier-codec.js';
import { MsgpackReader } from '../msgpack/msgpack-reader.js';
import { MsgpackWriter } from '../msgpack/msgpack-writer.js';
import { type ClientHello, clientHelloFields, type Welcome, welcomeFields } from '../requests/handshake.js';
import { errorFields, readHello } from '../requests/log-requests.js';
import { eventChunkCodec } from './events.js';
import { OUTCOME_BYTES_MAX } from './outcome.js';

export const LOG_CLIENT_PATH = '/log/client';
/**
 * In the response to the WebSocket upgrade, the highest cluster version that the replica supports. Release 0.11.0 sends none. A request
 * that a replica does not know ends the connection, so a client looks at this before it sends one that requires a capability.
 */
export const SUPPORTED_VERSION_HEADER = 'kvd-supported-version';
/** The calls of one `submit` request. They become one entry of the log. */
export const BATCH_CALLS_MAX = 512;
/** The bytes of their commands and ids. A single call may be larger. */
export const BATCH_CALL_BYTES_MAX = 256 * 1024;
/** How far a session's calls may run ahead of the last one that its client has acknowledged. */
export const SESSION_WINDOW_CALLS = 4_096;
export const QUERY_NAME_BYTES_MAX = 256;

const HELLO = 1;
const CALL = 2;
const WELCOME = 5;
/** It is generous, because a later protocol version may extend its hello. */
const ITEM_LENGTH_MAX = 15;

/** Identifies a session. The client chooses `key` at random, and the log assigns `number`, which it never uses again. */
export const sessionFields = { key: identifier('session key'), number: uint('session number') };
export type SessionName = Readonly<Decoded<typeof sessionFields>>;

/** One call of submit(). */
export interface NumberedCall {
  readonly sequence: number;
  /** Its idempotency key, or ''. */
  readonly id: string;
  readonly bytes: Uint8Array;
}

const id = str('id', IDEMPOTENCY_KEY_BYTES_MAX);

/** Handwritten for speed. */
const callCodec: Codec<NumberedCall> = codec(
  (out, call) => {
    out.array(3);
    out.uint(call.sequence);
    id.write(out, call.id);
    out.bin(call.bytes);
  },
  (reader) => {
    reader.expectArray(3, 'call');
    const sequence = reader.readUint('sequence');
    return { sequence, id: id.read(reader), bytes: reader.readBin('command', VALUE_BYTES_MAX) };
  },
);

const entryCodec = record('entry', {
  index: uint('index'),
  timeMs: uint('time'),
  version: uint('version'),
  id,
  /** Null if the outcome is unknown. */
  rejected: optional(bool('rejected')),
  command: bin('command', VALUE_BYTES_MAX),
});
export type EncodedEntry = Decoded<typeof entryCodec>;

/** A part of the bytes of a machine's snapshot(), with the position and the version of that snapshot. */
const chunkCodec = record('chunk', {
  index: uint('index'),
  version: uint('version'),
  bytes: bin('chunk', PAGE_BYTES_MAX),
});
export type SnapshotChunk = Decoded<typeof chunkCodec>;

const REQUESTS = {
  'open-session': [1, { key: sessionFields.key }],
  submit: [
    2,
    {
      ...sessionFields,
      /** The call that must be applied before these, or 0. */
      after: uint('previous sequence'),
      /** The client waits for no call up to this one. */
      acknowledged: uint('acknowledged sequence'),
      /** True if an earlier attempt of one of the calls may have had an effect. */
      isRetry: bool('is retry'),
      /** In ascending order. It is empty if the request only acknowledges. */
      calls: list('calls', BATCH_CALLS_MAX, callCodec),
    },
  ],
  'close-session': [3, sessionFields],
  /** `args` is empty for undefined. */
  query: [
    4,
    { name: str('name of the query', QUERY_NAME_BYTES_MAX), args: bin('arguments', VALUE_BYTES_MAX) },
  ],
  /** Asks for the next page. `from` is 0 for the oldest command. */
  'read-entries': [
    5,
    {
      reader: uint('reader'),
      from: uint('index'),
      follow: bool('follow'),
      unknownOutcomes: bool('unknown outcomes'),
    },
  ],
  'close-reader': [6, { reader: uint('reader') }],
  /** The client no longer waits for the query with this request id. Requires the capability `query-cancellation`. */
  'cancel-query': [7, { query: uint('request id') }],
  /** Asks for the next page of a copy of the state. `from` counts the chunks so far. Requires the capability `client-snapshots`. */
  'read-snapshot': [8, { reader: uint('reader'), from: uint('chunks') }],
  /** Like `read-entries`. Requires the capability `events`. */
  'read-events': [9, { reader: uint('reader'), from: uint('index'), follow: bool('follow') }],
} as const;

const RESPONSES = {
  session: [1, { number: sessionFields.number }],
  /** The encoded outcomes of the request's next calls (outcome.ts). A `submit` gets further responses until each call has one. */
  outcomes: [2, { outcomes: list('outcomes', BATCH_CALLS_MAX, bin('outcome', OUTCOME_BYTES_MAX)) }],
  /** An empty page means that a quorum has confirmed that there is nothing newer. */
  entries: [3, { entries: list('entries', PAGE_ENTRIES_MAX, entryCodec), isLast: bool('is last') }],
  /** `outcome` is about this attempt alone. The indexes are those of a KvdError, or 0. */
  error: [4, { ...errorFields, index: uint('index'), nextIndex: uint('next index') }],
  /** A page is empty while the snapshot is being written. */
  chunks: [5, { chunks: list('chunks', PAGE_ENTRIES_MAX, chunkCodec), isLast: bool('is last') }],
  /** `next` is the `from` of the following request. It is the index of a command whose parts are incomplete so far. */
  events: [
    6,
    {
      chunks: list('chunks', PAGE_ENTRIES_MAX, eventChunkCodec),
      next: uint('index'),
      isLast: bool('is last'),
    },
  ],
} as const;

export type ClientRequest<Type extends keyof typeof REQUESTS = keyof typeof REQUESTS> = OneOf<
  typeof REQUESTS,
  Type
>;
export type ClientResponse<Type extends keyof typeof RESPONSES = keyof typeof RESPONSES> = OneOf<
  typeof RESPONSES,
  Type
>;

const requestCodec = new Union<ClientRequest>('request', REQUESTS);
const responseCodec = new Union<ClientResponse>('response', RESPONSES);
const writer = new MsgpackWriter();

export function errorResponseOf({
  code,
  message,
  outcome,
  index = 0,
  nextIndex = 0,
}: Pick<KvdError, 'code' | 'message' | 'outcome' | 'index' | 'nextIndex'>): ClientResponse<'error'> {
  return { type: 'error', code, message, outcome, index, nextIndex };
}

export function errorInResponse({
  code,
  message,
  outcome,
  index,
  nextIndex,
}: ClientResponse<'error'>): KvdError {
  return Object.assign(
    new KvdError(code, message, outcome),
    index > 0 && { index },
    nextIndex > 0 && { nextIndex },
  );
}

export const encodeLogWelcome = (welcome: Welcome): Uint8Array =>
  encodeItem(WELCOME, welcome.protocolVersion, welcomeFields, welcome);

export const encodeClientRequest = (requestId: number, request: ClientRequest): Uint8Array =>
  encodeItem(CALL, requestId, requestCodec, request);

export const encodeClientResponse = (requestId: number, response: ClientResponse): Uint8Array =>
  encodeItem(CALL, requestId, responseCodec, response);

function encodeItem<T>(type: number, idOrVersion: number, content: Codec<T>, value: T): Uint8Array {
  writer.begin();
  writer.array(2 + content.width);
  writer.uint(type);
  writer.uint(idOrVersion);
  content.write(writer, value);
  return writer.finish();
}

/** Byte arrays are views of the frame. */
export interface RequestHandler {
  onHello(hello: Omit<ClientHello, 'type'>): void;
  onRequest(requestId: number, request: ClientRequest): void;
}

export interface ResponseHandler {
  onWelcome(welcome: Welcome): void;
  onResponse(requestId: number, response: ClientResponse): void;
}

/** @throws KvdError KVD_BAD_FRAME, KVD_PROTOCOL_VERSION, after the handler has got the earlier items */
export function decodeClientRequests(frame: Uint8Array, handler: RequestHandler): void {
  const reader = new MsgpackReader(frame);
  while (reader.remaining > 0) {
    const length = reader.readArrayHeader(ITEM_LENGTH_MAX, 'item');
    const type = reader.readUint('item type');
    if (type === CALL && length === 3) {
      const requestId = reader.readUint('request id');
      if (requestId === 0) reader.refuse('a request id must be at least 1');
      handler.onRequest(requestId, checked(requestCodec.read(reader), reader));
    } else if (type === HELLO) handler.onHello(readHello(reader, length, clientHelloFields, 'client-hello'));
    else reader.refuse(`unexpected item from a client: type ${type} with ${length} fields`);
  }
}

/** @throws KvdError as decodeClientRequests() does */
export function decodeClientResponses(frame: Uint8Array, handler: ResponseHandler): void {
  const reader = new MsgpackReader(frame);
  while (reader.remaining > 0) {
    const length = reader.readArrayHeader(ITEM_LENGTH_MAX, 'item');
    const type = reader.readUint('item type');
    if (type === CALL && length === 3)
      handler.onResponse(reader.readUint('request id'), responseCodec.read(reader));
    else if (type === WELCOME)
      handler.onWelcome({ type: 'welcome', ...readHello(reader, length, welcomeFields, 'welcome') });
    else reader.refuse(`unexpected item from a replica: type ${type} with ${length} fields`);
  }
}

/** Every replica relies on the order and the size of a batch, once it is in the log. */
function checked(request: ClientRequest, reader: MsgpackReader): ClientRequest {
  if (request.type !== 'submit') return request;
  const { acknowledged, calls } = request;
  let last = acknowledged;
  let bytes = 0;
  for (const call of calls) {
    if (call.sequence <= last) reader.refuse('the calls must ascend from the acknowledged sequence');
    last = call.sequence;
    bytes += bytesOfCall(call);
  }
  if (last - acknowledged > SESSION_WINDOW_CALLS) reader.refuse('a call is beyond the window of its session');
  if (calls.length > 1 && bytes > BATCH_CALL_BYTES_MAX) reader.refuse('the calls of a request are too large');
  return request;
}

/** What a call counts toward BATCH_CALL_BYTES_MAX. One UTF-16 unit takes at most three bytes. */
export function bytesOfCall({ id: callId, bytes }: Pick<NumberedCall, 'id' | 'bytes'>): number {
  return bytes.length + 3 * callId.length;
}
