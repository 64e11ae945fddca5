/**
 * GET /v1/members returns the members and their state. POST /v1/members changes them, or says what a change
 * would do (members-json.ts). The leader answers. A change says what the members are to be, so a client
 * without an answer may send it again.
 */
import { MEMBERS_JSON_BYTES_MAX, type MembersQuery, readMembersQuery } from '@kvd/protocol';
import { type Call, mustBe } from './call.js';
import { errorOf } from './mutations.js';
import { type Answer, jsonAnswer } from './respond.js';

/** Asks for the members, and changes nothing. */
export const ONLY_LOOK: MembersQuery = { change: null, plan: false, force: false };

export async function members(call: Call): Promise<Answer> {
  const { timeoutMs, request, requester } = call;
  const query =
    request.method === 'POST' ? readMembersQuery(await call.json(MEMBERS_JSON_BYTES_MAX)) : ONLY_LOOK;
  const response = await requester.request({ type: 'members', timeoutMs, ...query });
  const changes = query.change !== null && !query.plan;
  if (changes && response.type === 'error') return errorOf(response);
  return jsonAnswer(200, mustBe(response, 'members').report);
}
