/** A gRPC client for the tests that reads a streamed response message by message, so that flow control applies. */
import type { ClientHttp2Session, ClientHttp2Stream, IncomingHttpHeaders } from 'node:http2';
import { FRAME_HEADER_BYTES, GrpcFrameReader, writeFrameHeader } from '../src/server/grpc-frames.js';
import type { Message } from '../src/codec/message.js';

export class GrpcCall<Request, Response> {
  readonly stream: ClientHttp2Stream;
  /** The status code and message, once the call has ended. */
  status = '';
  readonly #response: Message<Response, unknown>;

  constructor(
    session: ClientHttp2Session,
    method: { path: string; request: Message<unknown, Request>; response: Message<Response, unknown> },
    request: Request,
    headers: Readonly<Record<string, string>> = {},
  ) {
    this.#response = method.response;
    this.stream = session.request({
      ':method': 'POST',
      ':path': method.path,
      'content-type': 'application/grpc',
      te: 'trailers',
      ...headers,
    });
    const onHeaders = ({ 'grpc-status': code, 'grpc-message': message = '' }: IncomingHttpHeaders): void => {
      if (code !== undefined) this.status = `${String(code)} ${String(message)}`.trim();
    };
    this.stream.on('response', onHeaders).on('trailers', onHeaders);
    this.stream.end(writeFrameHeader(method.request.encode(request, FRAME_HEADER_BYTES)));
  }

  /** May be called once. */
  async *responses(): AsyncGenerator<Response> {
    const frames = new GrpcFrameReader(16 * 1024 * 1024);
    for await (const bytes of this.stream)
      for (const message of frames.push(bytes as Buffer)) yield this.#response.decode(message);
  }
}
