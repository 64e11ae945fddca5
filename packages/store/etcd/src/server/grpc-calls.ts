/**
 * The handlers of the gRPC calls of kvd's etcd-compatible API. grpc-server.ts attaches one to each HTTP/2 stream. A
 * handler decodes the request messages, invokes the RPC method, and sends the responses.
 *
 * The connection calls `onIncomplete()` if the request did not arrive together with its headers, `onData()` for each
 * chunk, `onEnd()` when the client has finished sending, and `onClosed()` when the stream is gone. `onData()` returns
 * how many bytes the handler still buffers, for flow control.
 *
 * An `Upload` is a request message that is only partly received. It is charged to an `UploadBudget`, a memory limit
 * shared by all connections, which aborts the call if memory runs out or the message takes too long. A `Caller` is the
 * context of one call, with the authenticated user.
 */
import { REQUEST_BYTES_MAX } from '@kvd/store-protocol';
import { encodeHeaders } from '../http2/hpack.js';
import type { Stream, StreamHandler } from '../http2/stream.js';
import type { Caller } from '../ports.js';
import type {
  StreamListener,
  Method,
  ServerStreamMethod,
  StreamMethod,
  UnaryMethod,
} from '../services/method.js';
import { asStatus, CODE, StatusError } from '../services/status.js';
import { logRefusal } from './call-authenticator.js';
import {
  percentEncodeStatusMessage,
  FRAME_HEADER_BYTES,
  GrpcFrameReader,
  writeFrameHeader,
} from './grpc-frames.js';
import { GrowableBuffer } from './growable-buffer.js';
import type { HealthEndpointResponse } from './health-endpoints.js';
import type { UploadBudget, Upload } from './upload-limiter.js';

/** The size limit of a request message for methods that need no authentication, such as Authenticate. */
export const UNAUTHENTICATED_BYTES_MAX = 16 * 1024;
/** Deferred requests are processed in slices of this size, with a check for backpressure before each slice. */
const SLICE_BYTES = 4 * 1024;

const RESPONSE_HEADERS = [
  [':status', '200'],
  ['content-type', 'application/grpc'],
] as const;
const HEADERS = encodeHeaders(RESPONSE_HEADERS);
const TRAILERS_OK = encodeHeaders([['grpc-status', '0']]);

/** Ends a call with an error, and logs it if it is an authorization failure. */
type Fail = (error: unknown) => void;

/**
 * A temporary handler that buffers a call until the client's auth token has been checked. If `refusal` resolves to an
 * error, the call fails. Otherwise `createHandler` creates the real handler, which takes over the stream and the
 * buffered bytes.
 */
export class PendingAuthCall implements StreamHandler {
  readonly #stream: Stream;
  readonly #budget: UploadBudget;
  readonly #upload: Upload;
  readonly #buffer = new GrowableBuffer();
  readonly #authChecked: Promise<void>;

  constructor(
    stream: Stream,
    budget: UploadBudget,
    refusal: Promise<StatusError | null>,
    fail: Fail,
    createHandler: () => Promise<StreamHandler>,
  ) {
    this.#stream = stream;
    this.#budget = budget;
    this.#upload = budget.begin(fail);
    this.#authChecked = refusal.then(async (error) => {
      if (error !== null) fail(error);
      else if (!stream.isClosed) this.#delegateTo(await createHandler());
    });
  }

  onData(bytes: Buffer): number {
    this.#buffer.push(bytes);
    this.#budget.setBuffered(this.#upload, this.#buffer.length);
    return this.#buffer.length;
  }

  async onEnd(): Promise<void> {
    await this.#authChecked;
    // By now the stream's handler is the real one.
    if (!this.#stream.isClosed) await this.#stream.handler?.onEnd();
  }

  onClosed(): void {
    this.#budget.end(this.#upload);
    this.#buffer.take();
  }

  #delegateTo(handler: StreamHandler): void {
    const stream = this.#stream;
    stream.handler = handler;
    const bytes = this.#buffer.take();
    this.#budget.end(this.#upload);
    if (!stream.isRemoteEnded) handler.onIncomplete?.();
    if (bytes.length > 0) stream.setBufferedInput(handler.onData(bytes, stream.isRemoteEnded));
  }
}

/** Serves a plain HTTP request, such as GET /health, with a response that is already computed. */
export class PlainHttpCall implements StreamHandler {
  readonly #stream: Stream;
  readonly #response: HealthEndpointResponse;
  readonly #isHead: boolean;

  constructor(stream: Stream, response: HealthEndpointResponse, isHead: boolean) {
    this.#stream = stream;
    this.#response = response;
    this.#isHead = isHead;
  }

  onData(): number {
    return 0;
  }

  onEnd(): undefined {
    const { httpStatus, type, body } = this.#response;
    const headers = [
      [':status', String(httpStatus)],
      ['content-type', type],
    ] as const;
    this.#stream.sendHeaders(encodeHeaders(headers), this.#isHead);
    this.#stream.sendData(Buffer.from(body));
    this.#stream.end(Buffer.alloc(0));
  }
}

/** A unary or server-streaming call: one request, and one response or a stream of them. */
export class SingleRequestCall implements StreamHandler {
  readonly #stream: Stream;
  readonly #method: UnaryMethod | ServerStreamMethod;
  readonly #caller: Caller;
  readonly #budget: UploadBudget;
  readonly #fail: Fail;
  readonly #messageReader: GrpcFrameReader;
  /** Null as long as the message has come in one piece. */
  #upload: Upload | null = null;
  #message: Buffer | null = null;

  constructor(
    stream: Stream,
    method: UnaryMethod | ServerStreamMethod,
    caller: Caller,
    budget: UploadBudget,
    fail: Fail,
  ) {
    this.#stream = stream;
    this.#method = method;
    this.#caller = caller;
    this.#budget = budget;
    this.#fail = fail;
    this.#messageReader = new GrpcFrameReader(messageBytesMax(method));
  }

  onIncomplete(): void {
    this.#upload ??= this.#budget.begin(this.#fail);
  }

  onData(bytes: Buffer, isLast: boolean): number {
    try {
      const [message] = this.#messageReader.push(bytes);
      // Copied, so that the rest of the received bytes is not kept in memory.
      if (message !== undefined) this.#message = isLast ? message : Buffer.from(message);
    } catch (error) {
      this.#fail(error);
    }
    const bufferedBytes = this.#messageReader.bufferedBytes + (this.#message?.length ?? 0);
    if (!isLast && !this.#stream.isClosed) {
      this.onIncomplete();
      if (this.#upload !== null) this.#budget.setBuffered(this.#upload, bufferedBytes);
    }
    return bufferedBytes;
  }

  onClosed(): void {
    if (this.#upload !== null) this.#budget.end(this.#upload);
  }

  onEnd(): Promise<void> | undefined {
    // The request is complete, so end its upload. The stream itself stays open.
    this.onClosed();
    const responded = this.#respond().catch(this.#fail);
    // A call that may wait for other clients, as Lock does, must not count toward the connection's limit on concurrent
    // calls. Returning no promise exempts it.
    return this.#method.isBlocking ? undefined : responded;
  }

  async #respond(): Promise<void> {
    const method = this.#method;
    if (this.#message === null) throw new StatusError(CODE.internal, 'the call has no request message');
    const request = method.request.decode(this.#message);
    if (method.kind === 'server-stream') {
      const responses = method.handle(this.#caller, request)[Symbol.asyncIterator]();
      // The call counts as in flight only until its first response, so that a slow reader cannot hold up other calls.
      void this.#sendStream(await responses.next(), responses);
      return;
    }
    const response = await method.handle(this.#caller, request);
    this.#stream.sendAll(
      HEADERS,
      writeFrameHeader(method.response.encode(response, FRAME_HEADER_BYTES)),
      TRAILERS_OK,
    );
  }

  /** Pulls each further response only when flow control has let most of the earlier ones through. */
  async #sendStream(first: IteratorResult<unknown>, rest: AsyncIterator<unknown>): Promise<void> {
    const stream = this.#stream;
    stream.sendHeaders(HEADERS, false);
    try {
      for (let next = first; next.done !== true; next = await rest.next()) {
        stream.sendData(writeFrameHeader(this.#method.response.encode(next.value, FRAME_HEADER_BYTES)));
        await drained(stream);
        if (stream.isClosed) {
          await rest.return?.();
          return;
        }
      }
      stream.end(TRAILERS_OK);
    } catch (thrown) {
      const error = asStatus(thrown);
      logRefusal(this.#caller.ports, this.#caller, `/${this.#method.name}`, error);
      stream.end(trailersOf(error));
    }
  }
}

/** A bidirectional streaming call. */
export class BidiStreamCall implements StreamHandler {
  readonly #stream: Stream;
  readonly #method: StreamMethod;
  readonly #budget: UploadBudget;
  readonly #messageReader: GrpcFrameReader;
  readonly #listener: StreamListener<unknown>;
  /** Data that arrived while the client was leaving its responses unread. */
  readonly #deferredInput = new GrowableBuffer();
  #isRemoteEnded = false;
  /** The message that is incomplete, or is buffered because of backpressure. */
  #upload: Upload | null = null;
  #isFinished = false;

  constructor(stream: Stream, method: StreamMethod, caller: Caller, budget: UploadBudget) {
    this.#stream = stream;
    this.#method = method;
    this.#budget = budget;
    this.#messageReader = new GrpcFrameReader(messageBytesMax(method));
    stream.sendHeaders(HEADERS, false);
    this.#listener = method.open(caller, {
      bufferedBytes: () => stream.bufferedBytes,
      send: (response) =>
        stream.sendData(writeFrameHeader(method.response.encode(response, FRAME_HEADER_BYTES))),
      end: (error) => this.#end(error),
    });
    if (stream.isClosed) this.#listener.onClosed?.();
  }

  onData(bytes: Buffer): number {
    if (this.#isFinished) return 0;
    // Backpressure: input is deferred until the client has read most of its responses (`isDrained`). New bytes must
    // not overtake deferred ones. `#resume()` is scheduled only when the first bytes are deferred.
    const hadNoDeferredInput = this.#deferredInput.length === 0;
    if (hadNoDeferredInput && this.#stream.isDrained) this.#processInput(bytes);
    else this.#deferredInput.push(bytes);
    if (hadNoDeferredInput && this.#deferredInput.length > 0) this.#stream.whenDrained(() => this.#resume());
    return this.#updateBuffered();
  }

  onEnd(): undefined {
    this.#isRemoteEnded = true;
    if (this.#deferredInput.length > 0) return;
    this.#endUpload();
    this.#listener.onEnd?.();
  }

  onClosed(): void {
    this.#isFinished = true;
    this.#endUpload();
    this.#listener.onClosed?.();
  }

  #processInput(bytes: Buffer): void {
    try {
      const messages = this.#messageReader.push(bytes);
      if (messages.length > 0) this.#endUpload();
      for (const message of messages) this.#listener.onMessage(this.#method.request.decode(message));
    } catch (error) {
      this.#end(asStatus(error));
    }
  }

  /** Resumes processing the buffered requests after the client has read its responses. */
  #resume(): void {
    if (this.#isFinished) return;
    const deferred = this.#deferredInput.take();
    let offset = 0;
    for (; offset < deferred.length && this.#stream.isDrained && !this.#isFinished; offset += SLICE_BYTES)
      this.#processInput(deferred.subarray(offset, offset + SLICE_BYTES));
    if (this.#isFinished) return;
    if (offset < deferred.length) {
      this.#deferredInput.push(deferred.subarray(offset));
      this.#stream.whenDrained(() => this.#resume());
    }
    this.#stream.setBufferedInput(this.#updateBuffered());
    if (this.#isRemoteEnded) this.onEnd();
  }

  /** Charges the unprocessed input to the upload budget. Returns its size in bytes. */
  #updateBuffered(): number {
    if (this.#isFinished) return 0;
    const bytes = this.#messageReader.bufferedBytes + this.#deferredInput.length;
    if (bytes > 0) {
      this.#upload ??= this.#budget.begin((reason) => this.#end(reason));
      this.#budget.setBuffered(this.#upload, bytes);
    }
    // The budget may just have aborted this call.
    return this.#isFinished ? 0 : bytes;
  }

  #endUpload(): void {
    if (this.#upload !== null) this.#budget.end(this.#upload);
    this.#upload = null;
  }

  /** Ends the call. Anything that the client still sends is discarded. */
  #end(error: StatusError | null): void {
    this.#isFinished = true;
    this.#messageReader.clear();
    this.#deferredInput.take();
    this.#endUpload();
    this.#stream.end(error === null ? TRAILERS_OK : trailersOf(error));
  }
}

/** Resolves when the client has read most of what it was sent, or the stream is closed. */
function drained(stream: Stream): Promise<void> {
  return new Promise((resolve) => {
    const cancel = stream.whenClosed(resolve);
    stream.whenDrained(() => {
      cancel();
      resolve();
    });
  });
}

/** Unauthenticated clients get a small limit, because they send only names and auth tokens. */
function messageBytesMax({ allowsUnauthenticated }: Method): number {
  return allowsUnauthenticated ? UNAUTHENTICATED_BYTES_MAX : REQUEST_BYTES_MAX;
}

/** Responds with only an error status (a trailers-only response). */
export function sendErrorStatus(stream: Stream, error: StatusError): void {
  stream.sendHeaders(Buffer.concat([HEADERS, trailersOf(error)]), true);
}

function trailersOf({ code, message }: StatusError): Buffer {
  return encodeHeaders([
    ['grpc-status', String(code)],
    ['grpc-message', percentEncodeStatusMessage(message)],
  ]);
}
