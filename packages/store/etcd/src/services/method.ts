/**
 * Transport-independent definitions of RPC methods, used for both gRPC over HTTP/2 and JSON. A server looks up a method
 * by its name or path, decodes the request, and invokes the method.
 */
import type { Message } from '../codec/message.js';
import type { Caller } from '../ports.js';
import type { StatusError } from './status.js';

/** The sending side of a streaming call. */
export interface ResponseStream<Response> {
  send(response: Response): void;
  /** Ends the call with an error, or successfully if `error` is null. */
  end(error: StatusError | null): void;
  /** Bytes that the client has not read yet. */
  bufferedBytes(): number;
}

/** Receives what the client sends during a streaming call. */
export interface StreamListener<Request> {
  onMessage(request: Request): void;
  /** The client will send nothing more. */
  onEnd?(): void;
  /** The call is over, regardless of which side ended it. */
  onClosed?(): void;
}

/** What all kinds of methods have in common. The messages are untyped, because a server does not inspect them. */
interface MethodDescriptor {
  /** The gRPC name, such as `etcdserverpb.KV/Range`. */
  readonly name: string;
  /** Its path in the JSON gateway, or empty if it has none. */
  readonly path: string;
  /** The codecs of the request and the response. The type parameters are the decoded type and the type to encode. */
  readonly request: Message<unknown, unknown>;
  readonly response: Message<unknown, unknown>;
  /** True if unauthenticated clients may call it when authentication is enabled. */
  readonly allowsUnauthenticated?: boolean;
  /** True if the call may wait for other clients, as for a lock. */
  readonly isBlocking?: boolean;
}

export interface UnaryMethod extends MethodDescriptor {
  readonly kind: 'unary';
  handle(caller: Caller, request: unknown): unknown;
}

export interface StreamMethod extends MethodDescriptor {
  readonly kind: 'stream';
  open(caller: Caller, responses: ResponseStream<unknown>): StreamListener<unknown>;
}

export interface ServerStreamMethod extends MethodDescriptor {
  readonly kind: 'server-stream';
  handle(caller: Caller, request: unknown): AsyncIterable<unknown>;
}

export type Method = UnaryMethod | StreamMethod | ServerStreamMethod;

/** Defines a unary call. Unless `handle` returns a header, one with the current revision is added. */
export function unary<Request, Response>(
  name: string,
  path: string,
  request: Message<Request, unknown>,
  response: Message<unknown, Response>,
  handle: (caller: Caller, request: Request) => NoInfer<Response | Promise<Response | void>>,
): Method {
  return { kind: 'unary', name, path, request, response, handle };
}

/** Defines a bidirectional streaming call. `open` runs once per call, and returns the listener for its requests. */
export function stream<Request, Response>(
  name: string,
  path: string,
  request: Message<Request, unknown>,
  response: Message<unknown, Response>,
  open: (caller: Caller, responses: ResponseStream<Response>) => StreamListener<Request>,
): Method {
  return { kind: 'stream', name, path, request, response, open };
}

/**
 * Defines a server-streaming call, available over gRPC only. The server pulls the next response from `handle` when the
 * client has read most of the earlier ones.
 */
export function serverStream<Request, Response>(
  name: string,
  request: Message<Request, unknown>,
  response: Message<unknown, Response>,
  handle: (caller: Caller, request: Request) => AsyncIterable<NoInfer<Response>>,
): Method {
  return { kind: 'server-stream', name, path: '', request, response, handle };
}

/** Marks a method whose calls may wait for other clients, as for a lock. */
export function blocking(method: Method): Method {
  return { ...method, isBlocking: true };
}

export function allowUnauthenticated(method: Method): Method {
  return { ...method, allowsUnauthenticated: true };
}
