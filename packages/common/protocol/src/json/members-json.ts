/**
 * The JSON encoding of membership requests, over HTTP (POST /v1/members) and in a `members` request:
 *
 *     {"change": {"type":"add","id":6,"promote":true,"replaces":3}, "plan": true, "force": false}
 *
 * `plan` asks for a dry run, and a request without `change` only reports the members. members.ts explains the changes.
 *
 * `change` is one of these. Defaults are in parentheses:
 *
 *     {"type":"add","id":N}              promote (true), replaces (0)
 *     {"type":"remove"|"promote"|"demote"|"readmit","id":N}
 *     {"type":"move-leader"}             id (0: the best candidate)
 *     {"type":"accept-quorum","size":N}  0: a majority
 *     {"type":"prefer-leader","sites":["berlin","paris"]}
 *     {"type":"finalize-upgrade"}
 *
 * Missing, unknown or mistyped fields are rejected with KVD_BAD_REQUEST. The response is a MembersReport as JSON.
 */
import { JsonObject, rejectField } from './json-object.js';
import { MEMBERS_MAX, REPLICA_ID_MAX } from '../limits.js';
import type { MemberChange, MembersQuery, MembersReport } from '../membership/members.js';
import { whyInvalidSite } from '../membership/sites.js';

const CHANGES =
  'add, remove, promote, demote, readmit, move-leader, accept-quorum, prefer-leader, finalize-upgrade';

/** Only lists the members. (`plan` would make a change a dry run; `force` would allow it to lose the quorum.) */
export const LIST_MEMBERS: MembersQuery = { change: null, plan: false, force: false };

export function changesMembers({ change, plan }: MembersQuery): boolean {
  return change !== null && !plan;
}

/** @throws KvdError KVD_BAD_REQUEST */
export function readMembersQuery(json: unknown): MembersQuery {
  const query = new JsonObject(json, 'request', '');
  const change = query.has('change') ? readChange(query.take('change')) : null;
  const plan = readFlag(query, 'plan', false);
  const force = readFlag(query, 'force', false);
  query.end('change, plan, force');
  return { change, plan, force };
}

/** @throws KvdError KVD_BAD_REQUEST */
export function parseMembersQuery(text: string): MembersQuery {
  return readMembersQuery(parseJson(text));
}

export function membersQueryJson({ change, plan, force }: MembersQuery): unknown {
  return { ...(change !== null && { change: changeJson(change) }), plan, force };
}

/**
 * Checks only that the response looks like a report, because replicas are trusted.
 * @throws KvdError KVD_BAD_REQUEST
 */
export function parseMembersReport(text: string): MembersReport {
  const report = parseJson(text);
  if (typeof report !== 'object' || report === null || !Array.isArray(Reflect.get(report, 'members')))
    return rejectField('members report', 'must be an object with a members array');
  return report as MembersReport;
}

function parseJson(text: string): unknown {
  try {
    return JSON.parse(text);
  } catch {
    return rejectField('request', 'is not valid JSON');
  }
}

/** The field `replicaId` is called `id` in JSON. */
function changeJson(change: MemberChange): unknown {
  if (!('replicaId' in change)) return change;
  const { replicaId, ...rest } = change;
  return { ...rest, id: replicaId };
}

function readChange(json: unknown): MemberChange {
  const change = new JsonObject(json, 'change');
  const type = change.take('type');
  switch (type) {
    case 'add': {
      const replicaId = readId(change);
      const promote = readFlag(change, 'promote', true);
      const replaces = change.has('replaces') ? readId(change, 'replaces', 0) : 0;
      change.end('type, id, promote, replaces');
      return { type, replicaId, promote, replaces };
    }
    case 'remove':
    case 'promote':
    case 'demote':
    case 'readmit': {
      const replicaId = readId(change);
      change.end('type, id');
      return { type, replicaId };
    }
    case 'move-leader': {
      const replicaId = change.has('id') ? readId(change, 'id', 0) : 0;
      change.end('type, id');
      return { type, replicaId };
    }
    case 'accept-quorum': {
      const size = change.nonNegativeInteger('size');
      if (size > MEMBERS_MAX) rejectField(change.pathOf('size'), `must be at most ${MEMBERS_MAX}`);
      change.end('type, size');
      return { type, size };
    }
    case 'prefer-leader': {
      const sites = readSites(change);
      change.end('type, sites');
      return { type, sites };
    }
    case 'finalize-upgrade':
      change.end('type');
      return { type };
    default:
      return rejectField(change.pathOf('type'), `must be one of ${CHANGES}`);
  }
}

function readSites(change: JsonObject): readonly string[] {
  const path = change.pathOf('sites');
  const sites = change.take('sites');
  if (!Array.isArray(sites) || sites.length > MEMBERS_MAX)
    return rejectField(path, `must be an array of at most ${MEMBERS_MAX} site names`);
  for (const [i, site] of sites.entries()) {
    const reason = typeof site === 'string' ? whyInvalidSite(site) : 'it must be a string';
    if (reason !== '') rejectField(`${path}[${i}]`, `is invalid: ${reason}`);
    if (sites.indexOf(site) < i) rejectField(path, `lists ${String(site)} twice`);
  }
  return sites as string[];
}

/** Reads a replica id from the field `name`. `lowest` is 0 for fields in which 0 means "no particular replica". */
function readId(object: JsonObject, name = 'id', lowest = 1): number {
  const id = object.nonNegativeInteger(name);
  if (id < lowest || id > REPLICA_ID_MAX)
    rejectField(object.pathOf(name), `must be a replica id from ${lowest} to ${REPLICA_ID_MAX}`);
  return id;
}

function readFlag(object: JsonObject, name: string, byDefault: boolean): boolean {
  if (!object.has(name)) return byDefault;
  const value = object.take(name);
  return typeof value === 'boolean' ? value : rejectField(object.pathOf(name), 'must be true or false');
}
