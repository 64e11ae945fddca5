/**
 * The wire format between a client and a replica. A frame (one WebSocket message) contains one or more items, each a
 * MessagePack array that begins with a type number. Type numbers never change.
 *
 * Client to replica:
 *
 *     [1, protocolVersion, clusterId, name]              client-hello: the first item, sent once
 *     [2, requestId, request]                            requestId: from 1 on, chosen by the client
 *     [2, requestId, request, minRevision, maxStalenessMs]     a stale read with bounds
 *     [3, watchId, from, to, fromRevision, previous]     watch; watchId: from 1 on, chosen by the client
 *     [4, watchId]                                       unwatch
 *
 * Replica to client:
 *
 *     [2, requestId, response]                           requestId 0: an error that ends the connection
 *     [3, watchId, message]                              message to a watch
 *     [5, protocolVersion, clusterId, replicaId, leaderId, [[id, address, role, site], …], isCatchingUp]
 *                                                        welcome: the first item, sent without waiting for the hello
 *
 * If the content of a request is invalid, it is reported to the handler as invalid and the rest of the WebSocket
 * message is still read. Bytes that do not match the formats above end the connection with KVD_BAD_FRAME. The first two
 * fields of the first item are the same in all protocol versions, so that a version mismatch is detected
 * (KVD_PROTOCOL_VERSION).
 */
import {
  type ClientHello,
  clientHelloFields,
  codec,
  type Codec,
  fields,
  KvdError,
  MsgpackReader,
  MsgpackWriter,
  optional,
  readHello,
  uint,
  type Welcome,
  welcomeFields,
} from '@kvd/protocol';
import { INVALID_REQUESTS_PER_FRAME_MAX } from '../limits.js';
import {
  watchFields,
  type WatchMessage,
  watchMessageBytesHint,
  watchMessageCodec,
  type WatchRequest,
} from './history.js';
import { type Response, responseBytesHint, responseCodec } from './responses.js';
import { type ReadBounds, type Request, requestBytesHint, requestCodec } from './requests.js';

/**
 * The type numbers of items. Both directions share them: a request is answered by a response, a watch by messages.
 */
const HELLO = 1;
const REQUEST = 2;
const WATCH = 3;
const UNWATCH = 4;
const WELCOME = 5;

/**
 * The header that a client must send in its upgrade request. Clients before release 0.5.0 do not, and could not decode
 * what a replica sends. Nothing in the handshake distinguishes the clients of later releases.
 */
export const EXTENDED_WELCOME_HEADER = 'kvd-extended-welcome';

/** The maximum array length of any item. It is generous, because a later protocol version may extend its hello. */
const ITEM_LENGTH_MAX = 15;
/** An estimate of an item's size without its keys and values, used only to size the buffer. */
const OVERHEAD_BYTES = 64;

const readBounds = fields<ReadBounds>({
  minRevision: uint('lowest revision'),
  maxStalenessMs: optional(uint('staleness in ms')),
});
const NO_BOUNDS: ReadBounds = { minRevision: 0, maxStalenessMs: null };
const boundedRequest: Codec<Request> = codec(
  (out, request) => {
    requestCodec.write(out, request);
    readBounds.write(out, request.bounds ?? NO_BOUNDS);
  },
  (reader) => {
    const request = requestCodec.read(reader);
    if (!('consistency' in request) || request.consistency !== 'stale')
      reader.refuse('only a stale read has bounds');
    return { ...request, bounds: readBounds.read(reader) };
  },
  requestCodec.width + readBounds.width,
);
const watchRequest = fields(watchFields);
const noFields = fields({});

/** Receives the items of a client's message. */
export interface ClientFrameHandler {
  onHello(hello: ClientHello): void;
  /** Byte arrays are views on the received message. The command of a `mutate` (write) request is valid. */
  onRequest(requestId: number, request: Request): void;
  /** The request is to be answered with this error, KVD_BAD_REQUEST or KVD_TOO_LARGE. */
  onInvalidRequest(requestId: number, error: KvdError): void;
  onWatch(watchId: number, request: WatchRequest): void;
  /** The watch is to be ended with this error, KVD_BAD_REQUEST or KVD_TOO_LARGE. */
  onInvalidWatch(watchId: number, error: KvdError): void;
  onUnwatch(watchId: number): void;
}

/** Receives the items of a replica's message. Byte arrays are views on the received message. */
export interface ServerFrameHandler {
  onWelcome(welcome: Welcome): void;
  /** `requestId` 0: an error that ends the connection. */
  onResponse(requestId: number, response: Response): void;
  onWatchMessage(watchId: number, message: WatchMessage): void;
}

/** `true` omits the fields that only replicas exchange. */
const clientWriter = new MsgpackWriter(true);

export function encodeClientHello(hello: ClientHello): Uint8Array {
  return encodeItem(HELLO, hello.protocolVersion, clientHelloFields, hello);
}

export function encodeRequest(requestId: number, request: Request): Uint8Array {
  const content = request.bounds === undefined ? requestCodec : boundedRequest;
  return encodeItem(REQUEST, requestId, content, request, requestBytesHint(request));
}

export function encodeWatch(watchId: number, request: WatchRequest): Uint8Array {
  return encodeItem(WATCH, watchId, watchRequest, request, request.from.length + request.to.length);
}

export function encodeUnwatch(watchId: number): Uint8Array {
  return encodeItem(UNWATCH, watchId, noFields, {});
}

export function encodeWatchMessage(watchId: number, message: WatchMessage): Uint8Array {
  return encodeItem(WATCH, watchId, watchMessageCodec, message, watchMessageBytesHint(message));
}

export function encodeWelcome(welcome: Welcome): Uint8Array {
  return encodeItem(WELCOME, welcome.protocolVersion, welcomeFields, welcome);
}

/** `requestId` 0: an error that ends the connection. */
export function encodeResponse(requestId: number, response: Response): Uint8Array {
  return encodeItem(REQUEST, requestId, responseCodec, response, responseBytesHint(response));
}

/** Encodes an item: its type number, then `idOrVersion` (an id or the protocol version), then the content. */
function encodeItem<T>(
  typeNumber: number,
  idOrVersion: number,
  content: Codec<T>,
  value: T,
  bytesHint = 0,
  writer = clientWriter,
): Uint8Array {
  writer.begin(bytesHint + OVERHEAD_BYTES);
  // A codec's `width` is the number of array elements that it writes.
  writer.array(2 + content.width);
  writer.uint(typeNumber);
  writer.uint(idOrVersion);
  content.write(writer, value);
  return writer.finish();
}

/**
 * Decodes a client's message item by item, in order.
 * @throws KvdError KVD_BAD_FRAME, KVD_PROTOCOL_VERSION: the connection must be closed. Earlier items have already been
 *   passed to the handler.
 */
export function decodeClientFrame(bytes: Uint8Array, handler: ClientFrameHandler): void {
  const reader = new MsgpackReader(bytes);
  let invalidCount = 0;
  while (reader.remaining > 0) {
    const length = reader.readArrayHeader(ITEM_LENGTH_MAX, 'item');
    const type = reader.readUint('item type');
    if (type === REQUEST && (length === 3 || length === 2 + boundedRequest.width)) {
      const requestId = readId(reader, 'request id');
      const request = readOrSkip<Request>(reader, length === 3 ? requestCodec : boundedRequest);
      if (request instanceof KvdError) {
        invalidCount += 1;
        handler.onInvalidRequest(requestId, request);
      } else handler.onRequest(requestId, request);
    } else if (type === WATCH && length === 2 + watchRequest.width) {
      const watchId = readId(reader, 'watch id');
      const request = readOrSkip(reader, watchRequest);
      if (request instanceof KvdError) {
        invalidCount += 1;
        handler.onInvalidWatch(watchId, request);
      } else handler.onWatch(watchId, request);
    } else if (type === UNWATCH && length === 2) handler.onUnwatch(readId(reader, 'watch id'));
    else if (type === HELLO)
      handler.onHello({
        type: 'client-hello',
        ...readHello(reader, length, clientHelloFields, 'client-hello'),
      });
    else reader.refuse(`unexpected item from a client: type ${type} with ${length} fields`);
    if (invalidCount > INVALID_REQUESTS_PER_FRAME_MAX)
      reader.refuse('too many invalid requests in one message');
  }
}

/**
 * Decodes a replica's message item by item, in order.
 * @throws KvdError KVD_BAD_FRAME, KVD_PROTOCOL_VERSION: the connection must be closed. Earlier items have already been
 *   passed to the handler.
 */
export function decodeServerFrame(bytes: Uint8Array, handler: ServerFrameHandler): void {
  const reader = new MsgpackReader(bytes);
  while (reader.remaining > 0) {
    const length = reader.readArrayHeader(ITEM_LENGTH_MAX, 'item');
    const type = reader.readUint('item type');
    if (type === REQUEST && length === 3) {
      const requestId = reader.readUint('request id');
      handler.onResponse(requestId, responseCodec.read(reader));
    } else if (type === WATCH && length === 3) {
      const watchId = readId(reader, 'watch id');
      handler.onWatchMessage(watchId, watchMessageCodec.read(reader));
    } else if (type === WELCOME)
      handler.onWelcome({ type: 'welcome', ...readHello(reader, length, welcomeFields, 'welcome') });
    else if (type === HELLO)
      throw new KvdError('KVD_PROTOCOL_VERSION', 'the replica runs a release before 0.5.0; upgrade it');
    else reader.refuse(`unexpected item from a replica: type ${type} with ${length} fields`);
  }
}

/**
 * Reads the content of an item, or returns why it is not valid. The reader is at the next item in both cases.
 */
function readOrSkip<T>(reader: MsgpackReader, content: Codec<T>): T | KvdError {
  const start = reader.offset;
  try {
    // The purpose selects the error code: 'request' errors fail one request, 'frame' errors end the connection.
    reader.purpose = 'request';
    return content.read(reader);
  } catch (error) {
    if (!(error instanceof KvdError)) throw error;
    reader.purpose = 'frame';
    reader.rewind(start);
    for (let i = 0; i < content.width; i += 1) reader.skipValue('item');
    return error;
  } finally {
    reader.purpose = 'frame';
  }
}

function readId(reader: MsgpackReader, what: string): number {
  const id = reader.readUint(what);
  if (id === 0) reader.refuse(`a ${what} must be at least 1`);
  return id;
}
