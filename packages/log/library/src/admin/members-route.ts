/** GET and POST /v1/members, which the leader serves. members-json.ts in @kvd/protocol has the encoding. */
import type { IncomingMessage } from 'node:http';
import { type HttpResponse, jsonResponse } from '@kvd/host';
import type { MachineReplica } from '@kvd/machine';
import {
  changesMembers,
  type ErrorResponse,
  KvdError,
  type MembersQuery,
  type MembersResponse,
  parseMembersQuery,
  writeErrorCodeOf,
} from '@kvd/protocol';

const BODY_BYTES_MAX = 64 * 1024;

/** @throws KvdError KVD_BAD_REQUEST, KVD_TOO_LARGE */
export async function readMembersBody(request: IncomingMessage): Promise<MembersQuery> {
  let body = Buffer.alloc(0);
  for await (const chunk of request.iterator({ destroyOnReturn: false })) {
    body = Buffer.concat([body, chunk as Buffer]);
    if (body.length > BODY_BYTES_MAX)
      throw new KvdError('KVD_TOO_LARGE', `the body is larger than ${BODY_BYTES_MAX} bytes`);
  }
  return parseMembersQuery(body.toString());
}

/** @throws KvdError */
export async function askLeader(
  replica: MachineReplica,
  query: MembersQuery,
  timeoutMs: number,
): Promise<HttpResponse> {
  const response = await new Promise<MembersResponse | ErrorResponse>((resolve) =>
    replica.requestMembers({ type: 'members', timeoutMs, ...query }, resolve),
  );
  if (response.type === 'members') return jsonResponse(200, response.report);
  throw new KvdError(changesMembers(query) ? writeErrorCodeOf(response) : response.code, response.message);
}
