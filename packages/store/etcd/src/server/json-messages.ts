/** Parses and formats the messages of the JSON gateway, for both HTTP and WebSocket. */
import { REQUEST_BYTES_MAX } from '@kvd/store-protocol';
import { toJson } from '../codec/message-json.js';
import type { StreamMethod } from '../services/method.js';
import { CODE, StatusError } from '../services/status.js';
import { parseExactJson } from './lossless-json.js';

/** The size limit of a JSON request. Base64 makes bytes a third larger. */
export const JSON_BYTES_MAX = Math.ceil((REQUEST_BYTES_MAX * 4) / 3) + 64 * 1024;

/** The HTTP statuses that grpc-gateway gives for gRPC's codes. */
const HTTP_STATUS: Readonly<Record<number, number>> = {
  [CODE.canceled]: 499,
  [CODE.invalidArgument]: 400,
  [CODE.deadlineExceeded]: 504,
  [CODE.notFound]: 404,
  [CODE.permissionDenied]: 403,
  [CODE.resourceExhausted]: 429,
  [CODE.failedPrecondition]: 400,
  [CODE.outOfRange]: 400,
  [CODE.unimplemented]: 501,
  [CODE.unavailable]: 503,
  [CODE.unauthenticated]: 401,
};

export function httpStatusOf({ code }: StatusError): number {
  return HTTP_STATUS[code] ?? 500;
}

/** Clients of older etcd versions look for `error`, and those of newer ones for `message`. */
export function errorJson({ code, message }: StatusError): object {
  return { error: message, code, message, details: [] };
}

/** Formats one response of a streaming call. */
export function streamResponse(method: StreamMethod, response: unknown): string {
  return JSON.stringify({ result: toJson(method.response, response) });
}

/** Formats the final message of a streaming call that fails after it has started. */
export function streamError(error: StatusError): string {
  const { code, message } = error;
  const http_code = httpStatusOf(error);
  return JSON.stringify({ error: { grpc_code: code, http_code, code, message, details: [] } });
}

/**
 * Parses one message, or a sequence of messages for a streaming call.
 * @throws StatusError
 */
export function messagesIn(text: string): readonly unknown[] {
  if (text.trim() === '') return [];
  try {
    return [parseExactJson(text)];
  } catch (error) {
    const lines = text.split('\n').filter((line) => line.trim() !== '');
    if (lines.length > 1) return lines.map(parseLine);
    throw new StatusError(CODE.invalidArgument, `the body is not JSON: ${String(error)}`);
  }
}

function parseLine(line: string): unknown {
  try {
    return parseExactJson(line);
  } catch (error) {
    throw new StatusError(CODE.invalidArgument, `a line of the body is not JSON: ${String(error)}`);
  }
}
