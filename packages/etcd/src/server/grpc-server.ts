/**
 * The gRPC server of kvd's etcd-compatible API. For each new HTTP/2 stream, it looks up the RPC method by its path,
 * authenticates the client, and attaches a handler from grpc-calls.ts. It is independent of what the methods do.
 */
import type { Socket } from 'node:net';
import { Http2Connection } from '../http2/connection.js';
import type { HeaderMap } from '../http2/hpack.js';
import type { SlowReaderLimits } from '../http2/slow-reader-detector.js';
import type { Stream, StreamHandler } from '../http2/stream.js';
import type { Caller, EtcdPorts } from '../ports.js';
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
    const { ports, authenticator, uploads } = this.#context;
    const path = headers.get(':path') ?? '';
    const fail = (error: unknown): void => {
      const statusError = asStatus(error);
      logRefusal(ports, socket, path, statusError);
      sendErrorStatus(stream, statusError);
    };
    try {
      const method = this.#methods.get(path);
      const healthResponse = method === undefined ? healthEndpointResponse(path, ports) : null;
      if (healthResponse !== null) {
        stream.handler = new PlainHttpCall(stream, healthResponse, headers.get(':method') === 'HEAD');
        return;
      }
      if (method === undefined) throw new StatusError(CODE.unimplemented, `unknown method ${path}`);
      // The context of the call, with its user. It is a promise if the client's auth token has to be looked up first.
      const callerOrPromise = authenticator.callerOf(socket, {
        token: headers.get('token'),
        authorization: headers.get('authorization'),
        timeoutMs: readTimeout(headers.get('grpc-timeout')),
        requiresLeader: headers.get('hasleader') === 'true',
        isDisconnected: () => stream.isClosed,
        onDisconnect: (callback) => stream.whenClosed(callback),
        isWritable: () => stream.isWritable,
        whenWritable: (callback) => stream.whenWritable(callback),
      });
      // The memory budget to which the request is charged while it is only partly received.
      const budget = method.allowsUnauthenticated ? uploads.unauthenticated : uploads.authenticated;
      const createHandler = (caller: Caller): StreamHandler => {
        if (!method.allowsUnauthenticated) connection.markAuthenticated();
        return method.kind === 'stream'
          ? new BidiStreamCall(stream, method, caller, budget)
          : new SingleRequestCall(stream, method, caller, budget, fail);
      };
      // Returns null if the call may begin at once. Otherwise returns a promise of the error, or of null if the user
      // is valid after all. PendingAuthCall buffers the request until that promise resolves.
      const checkUser = (caller: Caller) =>
        method.allowsUnauthenticated ? null : authenticator.refusalOf(socket, caller.userId);
      const pendingRefusal =
        callerOrPromise instanceof Promise
          ? callerOrPromise.then(checkUser, asStatus)
          : checkUser(callerOrPromise);
      stream.handler =
        pendingRefusal === null
          ? createHandler(callerOrPromise as Caller)
          : new PendingAuthCall(stream, uploads.unauthenticated, pendingRefusal, fail, async () =>
              createHandler(await callerOrPromise),
            );
    } catch (error) {
      fail(error);
    }
  }
}
