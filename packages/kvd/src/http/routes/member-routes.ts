/**
 * GET /v1/members returns the members and their state. POST /v1/members changes the membership, or previews a change
 * (members-json.ts). The leader serves both. A change states the desired membership, so a client that got no response
 * may safely retry it.
 */
import { MEMBERS_JSON_BYTES_MAX, type MembersQuery, readMembersQuery } from '@kvd/protocol';
import { type HttpCall, expectResponse } from '../call.js';
import { writeErrorResponse } from '../mutations.js';
import { type HttpResponse, jsonResponse } from '../respond.js';

/** Only lists the members. (`plan` would make a change a dry run; `force` would allow it to lose the quorum.) */
export const LIST_MEMBERS: MembersQuery = { change: null, plan: false, force: false };

export async function serveMembers(call: HttpCall): Promise<HttpResponse> {
  const { timeoutMs, request, requester } = call;
  const query =
    request.method === 'POST' ? readMembersQuery(await call.json(MEMBERS_JSON_BYTES_MAX)) : LIST_MEMBERS;
  const response = await requester.request({ type: 'members', timeoutMs, ...query });
  const isChange = query.change !== null && !query.plan;
  // Unlike a read, a failed change must tell the client if its outcome is unknown.
  if (isChange && response.type === 'error') return writeErrorResponse(response);
  return jsonResponse(200, expectResponse(response, 'members').report);
}
