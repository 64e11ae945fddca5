/**
 * Calls as the services offer them, whatever carries them: gRPC over HTTP/2, or JSON. A server finds a method by its
 * name or path, decodes, and hands over.
 */
import type { Message } from '../codec/message.js';
import type { Caller } from '../ports.js';
import type { StatusError } from './status.js';

/** The way back to the client of a call with many messages. */
export interface Answers<Response> {
  send(response: Response): void;
  /** Ends the call. Null: all went well. */
  end(error: StatusError | null): void;
  /** Bytes that the client has not read yet. */
  bufferedBytes(): number;
}

/** Takes what the client sends during such a call. */
export interface Conversation<Request> {
  onMessage(request: Request): void;
  /** The client will send nothing more. */
  onEnd?(): void;
  /** The call is over, whoever ended it. */
  onClosed?(): void;
}

/** The types of the messages do not matter to a server. */
interface Described {
  readonly name: string;
  /** Its path in the JSON gateway; empty: it has none. */
  readonly path: string;
  readonly request: Message<unknown, unknown>;
  readonly response: Message<unknown, unknown>;
  /** May strangers call it where rights are on? */
  readonly isForAll?: boolean;
  /** True if the call may wait for other clients, as for a lock. */
  readonly waits?: boolean;
}

export interface UnaryMethod extends Described {
  readonly kind: 'unary';
  answer(caller: Caller, request: unknown): unknown;
}

export interface StreamMethod extends Described {
  readonly kind: 'stream';
  open(caller: Caller, answers: Answers<unknown>): Conversation<unknown>;
}

export interface ServerStreamMethod extends Described {
  readonly kind: 'server-stream';
  answer(caller: Caller, request: unknown): AsyncIterable<unknown>;
}

export type Method = UnaryMethod | StreamMethod | ServerStreamMethod;

/** A call with one answer. Unless `answer` returns a header, that of the present revision is added. */
export function unary<Request, Response>(
  name: string,
  path: string,
  request: Message<Request, unknown>,
  response: Message<unknown, Response>,
  answer: (caller: Caller, request: Request) => NoInfer<Response | Promise<Response | void>>,
): Method {
  return { kind: 'unary', name, path, request, response, answer };
}

export function stream<Request, Response>(
  name: string,
  path: string,
  request: Message<Request, unknown>,
  response: Message<unknown, Response>,
  open: (caller: Caller, answers: Answers<Response>) => Conversation<Request>,
): Method {
  return { kind: 'stream', name, path, request, response, open };
}

/**
 * A call with one request and many responses, by gRPC only. The server takes the next response from `answer` when the
 * client has read most of the earlier ones.
 */
export function serverStream<Request, Response>(
  name: string,
  request: Message<Request, unknown>,
  response: Message<unknown, Response>,
  answer: (caller: Caller, request: Request) => AsyncIterable<NoInfer<Response>>,
): Method {
  return { kind: 'server-stream', name, path: '', request, response, answer };
}

export function waiting(method: Method): Method {
  return { ...method, waits: true };
}

export function forAll(method: Method): Method {
  return { ...method, isForAll: true };
}
