/**
 * The gRPC server of kvd's etcd-compatible API. For each new HTTP/2 stream, it looks up the RPC method by its path,
 * authenticates the client, and attaches a handler from grpc-calls.ts. It is independent of what the methods do.
 */
import type { Socket } from 'node:net';
import { Http2Connection } from '../http2/connection.js';
import type { HeaderMap } from '../http2/hpack.js';
import type { SlowReaderLimits } from '../http2/slow-reader-detector.js';
import type { Stream, StreamHandler } from '../http2/stream.js';
import type { CallSender, Caller, EtcdPorts } from '../ports.js';
import type { Method } from '../services/method.js';
import { asStatus, CODE, StatusError } from '../services/status.js';
import { type CallAuthenticator, logRefusal } from './call-authenticator.js';
import {
  PlainHttpCall,
  SingleRequestCall,
  sendErrorStatus,
  PendingAuthCall,
  BidiStreamCall,
} from './grpc-calls.js';
import { readTimeout } from './grpc-frames.js';
import { healthEndpointResponse } from './health-endpoints.js';
import type { UploadLimiter } from './upload-limiter.js';

/** The dependencies shared by this server and the JSON gateway. */
export interface EtcdServerContext {
  readonly ports: EtcdPorts;
  readonly methods: readonly Method[];
  readonly authenticator: CallAuthenticator;
  readonly uploads: UploadLimiter;
}

export class GrpcServer {
  readonly #context: EtcdServerContext;
  readonly #methods: ReadonlyMap<string, Method>;
  readonly #slowReaderLimits: SlowReaderLimits;
  readonly #connections = new Set<Http2Connection>();

  constructor(context: EtcdServerContext, slowReaderLimits: SlowReaderLimits) {
    this.#context = context;
    this.#methods = new Map(context.methods.map((method) => [`/${method.name}`, method]));
    this.#slowReaderLimits = slowReaderLimits;
  }

  /** Takes over a connection, with TLS or without. */
  serve(socket: Socket): void {
    const connection: Http2Connection = new Http2Connection(
      socket,
      (stream, headers) => this.#onStream(connection, socket, stream, headers),
      this.#slowReaderLimits,
    );
    this.#connections.add(connection);
    socket.once('close', () => this.#connections.delete(connection));
  }

  /** Closes the connections once their calls have completed. */
  close(): void {
    for (const connection of this.#connections) connection.close();
  }

  /** Closes stalled connections. Must be called periodically. */
  closeStalled(): void {
    for (const connection of this.#connections) connection.closeIfStalled();
  }

  #onStream(connection: Http2Connection, socket: Socket, stream: Stream, headers: HeaderMap): void {
    const { ports } = this.#context;
    const path = headers.get(':path') ?? '';
    const fail = (error: unknown): void => {
      const statusError = asStatus(error);
      logRefusal(ports, socket, path, statusError);
      sendErrorStatus(stream, statusError);
    };
    try {
      const method = this.#methods.get(path);
      if (method !== undefined) {
        const caller = this.#callerOf(socket, stream, headers);
        stream.handler = this.#createCall(connection, { socket, headers }, stream, method, caller, fail);
        return;
      }
      const healthResponse = healthEndpointResponse(path, ports);
      if (healthResponse === null) throw new StatusError(CODE.unimplemented, `unknown method ${path}`);
      stream.handler = new PlainHttpCall(stream, healthResponse, headers.get(':method') === 'HEAD');
    } catch (error) {
      fail(error);
    }
  }

  /** The context of the call, with its user. It is a promise if the client's auth token has to be looked up first. */
  #callerOf(socket: Socket, stream: Stream, headers: HeaderMap): Caller | Promise<Caller> {
    return this.#context.authenticator.callerOf(socket, {
      token: headers.get('token'),
      authorization: headers.get('authorization'),
      timeoutMs: readTimeout(headers.get('grpc-timeout')),
      requiresLeader: headers.get('hasleader') === 'true',
      isDisconnected: () => stream.isClosed,
      onDisconnect: (callback) => stream.whenClosed(callback),
      isWritable: () => stream.isWritable,
      whenWritable: (callback) => stream.whenWritable(callback),
    });
  }

  /**
   * Creates the handler of a gRPC call. If the user is not known to be valid yet, that is a PendingAuthCall, which
   * buffers the request until the user has been checked, and then either fails the call or starts the real handler.
   */
  #createCall(
    connection: Http2Connection,
    sender: CallSender,
    stream: Stream,
    method: Method,
    callerOrPromise: Caller | Promise<Caller>,
    fail: (error: unknown) => void,
  ): StreamHandler {
    const { authenticator, uploads } = this.#context;
    const createHandler = (caller: Caller): StreamHandler => {
      if (!method.allowsUnauthenticated) connection.markAuthenticated();
      // The memory budget to which the request is charged while it is only partly received.
      const budget = method.allowsUnauthenticated ? uploads.unauthenticated : uploads.authenticated;
      return method.kind === 'stream'
        ? new BidiStreamCall(stream, method, caller, budget)
        : new SingleRequestCall(stream, method, caller, budget, fail);
    };
    /** Returns null if no check is needed. Otherwise starts one, which resolves with an error, or null if it passes. */
    const startUserCheck = (caller: Caller): Promise<StatusError | null> | null =>
      method.allowsUnauthenticated ? null : authenticator.refusalOf(sender, caller.userId);

    let userCheck: Promise<StatusError | null> | null;
    if (callerOrPromise instanceof Promise) userCheck = callerOrPromise.then(startUserCheck, asStatus);
    else {
      userCheck = startUserCheck(callerOrPromise);
      if (userCheck === null) return createHandler(callerOrPromise);
    }
    return new PendingAuthCall(stream, uploads.unauthenticated, userCheck, fail, async () =>
      createHandler(await callerOrPromise),
    );
  }
}
