/**
 * GET /v1/members returns the members and their state. POST /v1/members changes the membership, or previews a change
 * (members-json.ts). The leader serves both. A change states the desired membership, so a client that got no response
 * may safely retry it.
 */
import { type HttpResponse, jsonResponse } from '@kvd/host';
import { changesMembers, LIST_MEMBERS, type MembersQuery } from '@kvd/store-protocol';
import { type HttpCall, expectResponse } from '../call.js';
import { once } from '../keyed-request.js';
import { writeErrorResponse } from '../mutations.js';

export function listMembers(call: HttpCall): Promise<HttpResponse> {
  return askLeader(call, LIST_MEMBERS);
}

export function changeMembers(call: HttpCall<MembersQuery>): Promise<HttpResponse> {
  const ask = (): Promise<HttpResponse> => askLeader(call, call.body);
  return changesMembers(call.body) ? once(call, ask) : ask();
}

async function askLeader({ timeoutMs, requester }: HttpCall, query: MembersQuery): Promise<HttpResponse> {
  const response = await requester.request({ type: 'members', timeoutMs, ...query });
  // Unlike a read, a failed change must tell the client if its outcome is unknown.
  if (changesMembers(query) && response.type === 'error') return writeErrorResponse(response);
  return jsonResponse(200, expectResponse(response, 'members').report);
}
