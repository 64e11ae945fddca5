/** Parses the headers that a route declares, within the limits of their schemas. A handler sees no others. */
import { isUtf8 } from 'node:buffer';
import type { IncomingMessage } from 'node:http';
import { parseTraceContext, type Revision, type TraceContext } from '@kvd/store-protocol';
import type { Properties, Schema } from './openapi/json-schema.js';
import { badRequest, parseInteger } from './query.js';

export interface RequestHeaders {
  readonly timeoutMs: number;
  readonly idempotencyKey: Uint8Array | undefined;
  /** Who makes the change, and why, for the history. Each is empty if it is not given. */
  readonly principal: string;
  readonly reason: string;
  /** The revision after which server-sent events continue. */
  readonly lastEventId: Revision | undefined;
  /** Undefined if it is invalid, because tracing never makes a request fail. */
  readonly trace: TraceContext | undefined;
}

type Parser<T> = (name: string, value: string, schema: Schema) => T;

const DEFAULT_TIMEOUT_MS = 5_000;

/** @throws KvdError KVD_BAD_REQUEST */
export function parseHeaders(request: IncomingMessage, declared: Properties = {}): RequestHeaders {
  const { headers } = request;
  const read = <T>(name: string, parse: Parser<T>): T | undefined => {
    const schema = declared[name];
    // `headersDistinct` is built on first use, and most requests have none of these headers.
    if (schema === undefined || headers[name.toLowerCase()] === undefined) return undefined;
    const [value = '', ...others] = request.headersDistinct[name.toLowerCase()] ?? [];
    if (others.length > 0) throw badRequest(`header ${name} is given ${others.length + 1} times`);
    return parse(name, value, schema);
  };
  return {
    timeoutMs: read('Kvd-Timeout-Ms', parseInteger) ?? DEFAULT_TIMEOUT_MS,
    idempotencyKey: read('Idempotency-Key', parseBytes),
    principal: read('Kvd-Principal', parseText) ?? '',
    reason: read('Kvd-Reason', parseText) ?? '',
    lastEventId: read('Last-Event-ID', parseEventId),
    trace: declared['traceparent'] && parseTraceContext(headers['traceparent'], headers['tracestate']),
  };
}

/** Some clients send an empty id until they have got one. */
function parseEventId(name: string, value: string, schema: Schema): number | undefined {
  return value === '' ? undefined : parseInteger(name, value, schema);
}

function parseBytes(name: string, value: string, { minLength = 0, maxLength }: Schema): Buffer {
  const [min, max] = [Number(minLength), Number(maxLength)];
  // Node.js decodes headers as latin1, so this recovers the bytes that were sent.
  const bytes = Buffer.from(value, 'latin1');
  if (bytes.length >= min && bytes.length <= max) return bytes;
  throw badRequest(
    `${name} must have ${min > 0 ? `${min} to` : 'at most'} ${max} bytes, not ${bytes.length}`,
  );
}

function parseText(name: string, value: string, schema: Schema): string {
  const bytes = parseBytes(name, value, schema);
  if (!isUtf8(bytes)) throw badRequest(`${name} is not valid UTF-8`);
  return bytes.toString();
}
