/** The kinds of body that a route can declare. Each has its description for OpenAPI, its size limit and its parser. */
import {
  isNestedDeeperThan,
  JOB_DATA_BYTES_MAX,
  JSON_DEPTH_MAX,
  JsonText,
  messageOf,
  parseJson,
  parseTxnBody,
  REQUEST_BYTES_MAX,
} from '@kvd/store-protocol';
import { checkJson } from './check-json.js';
import { binary, type Body, json } from './openapi/content.js';
import { anyJson, type Schema } from './openapi/json-schema.js';
import { badRequest, type Query } from './query.js';

export interface RequestBody<T = unknown> {
  readonly openApi: Body;
  readonly bytesMax: number;
  /** @throws KvdError KVD_BAD_REQUEST, KVD_TOO_LARGE */
  readonly parse: (bytes: Buffer, contentType: string, query: Query) => T;
}

/** Verbatim JSON, any other text as a string, or undefined for an empty body. */
export type JobValue = JsonText | string | undefined;

const UTF8 = new TextDecoder('utf-8', { fatal: true });
/** Bytes that are not UTF-8 become U+FFFD. */
const LOSSY_UTF8 = new TextDecoder();
const SMALL_BODY_BYTES_MAX = 64 * 1024;
/** Plain text with a JSON content type stays a string. An object, an array or a number that JSON lacks does not. */
const RESEMBLES_JSON = /^\s*(?:[{[]|(?:NaN|-?Infinity)\s*$)/;

/** For protocolBody(). Job data stays verbatim. The JSON is larger than the encoded request, which has its own limit. */
export const TXN_FORMAT = { bytesMax: 2 * REQUEST_BYTES_MAX, parse: parseTxnBody };

export function binaryBody(description: string, bytesMax: number): RequestBody<Buffer> {
  const openApi = { ...binary(`${description}, at most ${bytesMax} bytes.`), required: false };
  return { openApi, bytesMax, parse: (bytes) => bytes };
}

export function jsonBody<T>(description: string, schema: Schema<T>): RequestBody<T> {
  return protocolBody(description, schema, (value) => checkJson(schema, value));
}

/** JSON in a format that is also used outside of HTTP, so that `read`, its one parser, is in @kvd/store-protocol. */
export function protocolBody<T>(
  description: string,
  schema: Schema,
  read: (json: unknown) => T,
  { bytesMax = SMALL_BODY_BYTES_MAX, parse = parseJson } = {},
): RequestBody<T> {
  return {
    openApi: json(description, schema),
    bytesMax,
    parse: (bytes) => read(jsonOf(textOf(bytes), parse)),
  };
}

/** @param isError whether the body is an error, which must be stored whatever bytes it has */
export function jobBody(description: string, isError?: (query: Query) => boolean): RequestBody<JobValue> {
  const openApi = json(`${description} Plain text is taken as a string.`, anyJson('Any JSON value.'));
  return {
    openApi: { ...openApi, required: false },
    bytesMax: JOB_DATA_BYTES_MAX,
    parse: (bytes, contentType, query) => {
      if (isError?.(query)) return jobValueOf(LOSSY_UTF8.decode(bytes));
      const value = jobValueOf(textOf(bytes));
      if (
        typeof value === 'string' &&
        /^application\/json\b/i.test(contentType) &&
        RESEMBLES_JSON.test(value)
      )
        throw badRequest('the body is declared as JSON, but is not valid JSON, which has no NaN or Infinity');
      return value;
    },
  };
}

function textOf(bytes: Buffer): string {
  try {
    return UTF8.decode(bytes);
  } catch {
    throw badRequest('the body is not UTF-8; send it as UTF-8');
  }
}

function jsonOf(text: string, parse: (text: string) => unknown): unknown {
  // The limit applies to a job's data, which a transaction wraps in further levels.
  if (isNestedDeeperThan(2 * JSON_DEPTH_MAX, text))
    throw badRequest(`the body has more than ${JSON_DEPTH_MAX} levels of nesting`);
  try {
    return parse(text);
  } catch (error) {
    throw badRequest(`the body is not JSON: ${messageOf(error)}`);
  }
}

function jobValueOf(text: string): JobValue {
  try {
    return new JsonText(text);
  } catch {
    return text || undefined;
  }
}
