/** The requests and responses that every service on the replicated log has: commands, membership and errors. */
import { ERROR_CODES, type ErrorCode, ERRORS, type Outcome, KvdError } from '../errors.js';
import { type Codec, codec, message, stringEnum, uint } from '../msgpack/codec.js';
import {
  MEMBERS_JSON_BYTES_MAX,
  MESSAGE_TEXT_BYTES_MAX,
  TIMEOUT_MS_MAX,
  PROTOCOL_VERSION,
} from '../limits.js';
import type { MembersQuery, MembersReport } from '../membership/members.js';
import { membersQueryJson, parseMembersQuery, parseMembersReport } from '../json/members-json.js';
import type { MsgpackReader } from '../msgpack/msgpack-reader.js';

/** What the log knows of any request. */
export interface LogRequest {
  readonly type: string;
  readonly timeoutMs: number;
}

/** What the log knows of any response. */
export interface LogResponse {
  readonly type: string;
}

/** Proposes a command for the log. */
export interface MutateRequest {
  readonly type: 'mutate';
  readonly timeoutMs: number;
  readonly command: Uint8Array;
}

/**
 * Reports the members and their state, and applies a membership change if one is given. Handled by the leader
 * (members.ts).
 */
export interface MembersRequest extends MembersQuery {
  readonly type: 'members';
  readonly timeoutMs: number;
}

/** What the state machine returned for the command of a MutateRequest. */
export interface ResultResponse<Result = unknown> {
  readonly type: 'result';
  readonly result: Result;
}

export interface MembersResponse {
  readonly type: 'members';
  readonly report: MembersReport;
}

export interface ErrorResponse {
  readonly type: 'error';
  readonly code: ErrorCode;
  readonly message: string;
  readonly outcome: Outcome;
}

export const isMutateRequest = (request: LogRequest): request is MutateRequest => request.type === 'mutate';
export const isMembersRequest = (request: LogRequest): request is MembersRequest =>
  request.type === 'members';
export const isErrorResponse = (response: LogResponse): response is ErrorResponse =>
  response.type === 'error';

/** Whether the request may change anything. A membership request with `plan` is only a dry run. */
export function isMutation(request: LogRequest): boolean {
  return isMutateRequest(request) || (isMembersRequest(request) && request.change !== null && !request.plan);
}

export function errorResponse(code: ErrorCode, message: string): ErrorResponse {
  return { type: 'error', code, message, outcome: ERRORS[code].outcome };
}

export const timeoutCodec = uint('timeout in ms', TIMEOUT_MS_MAX);

/** The timeout, then the other fields as JSON (members-json.ts). */
export const membersRequestCodec: Codec<MembersRequest> = codec(
  (out, request) => {
    timeoutCodec.write(out, request.timeoutMs);
    out.str(JSON.stringify(membersQueryJson(request)), MEMBERS_JSON_BYTES_MAX);
  },
  (reader) => ({
    type: 'members',
    timeoutMs: timeoutCodec.read(reader),
    ...parseMembersQuery(reader.readStr('members request', MEMBERS_JSON_BYTES_MAX)),
  }),
  2,
);

export const membersReportCodec: Codec<MembersReport> = codec(
  (out, report) => out.str(JSON.stringify(report), MEMBERS_JSON_BYTES_MAX),
  (reader) => parseMembersReport(reader.readStr('members report', MEMBERS_JSON_BYTES_MAX)),
);

const CODE_NUMBERS = new Map(ERROR_CODES.map((code, number) => [code, number]));

/** Written as the index in ERROR_CODES. */
export const errorCode: Codec<ErrorCode> = codec(
  (out, code) => out.uint(CODE_NUMBERS.get(code) ?? 0),
  (reader) => {
    const number = reader.readUint('error code');
    return ERROR_CODES[number] ?? reader.refuse(`no error has the number ${number}`);
  },
);

export const messageText = message('message', MESSAGE_TEXT_BYTES_MAX);

export const errorFields = {
  code: errorCode,
  message: messageText,
  outcome: stringEnum<Outcome>('outcome', ['not-done', 'unknown']),
};

/**
 * Reads the rest of a hello or a welcome, after its type number. The protocol version is checked first, because other
 * versions may have other fields. `length` is the item's array length, and `rest` decodes the fields after the version.
 * @throws KvdError KVD_PROTOCOL_VERSION, KVD_BAD_FRAME
 */
export function readHello<T>(
  reader: MsgpackReader,
  length: number,
  rest: Codec<T>,
  what: string,
): T & { readonly protocolVersion: number } {
  const protocolVersion = reader.readUint('protocol version');
  if (protocolVersion !== PROTOCOL_VERSION) {
    const message = `the other side uses protocol version ${protocolVersion}, but this side uses ${PROTOCOL_VERSION}`;
    throw new KvdError('KVD_PROTOCOL_VERSION', message);
  }
  if (length !== 2 + rest.width) reader.refuse(`${what}: ${2 + rest.width} fields expected, not ${length}`);
  return { protocolVersion, ...rest.read(reader) };
}
