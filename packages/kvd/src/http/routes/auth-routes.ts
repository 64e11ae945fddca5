/**
 * Token management. GET /v1/auth reports whether authentication is enabled and which token the request carries. With
 * ?tokens=true it lists all tokens, for admins only. POST /v1/auth makes changes:
 *
 *     {"enable": {"name": "admin", "id": "…"}}     {"disable": true}
 *     {"create": {"name": N, "id": "…", "admin": false, "read": [P, …], "write": [P, …], "ends": MS, "rate": N}}
 *     {"update": {"name": N, "admin": false, "read": [P, …], "write": [P, …]}}, with "ends" and "rate" if they change
 *     {"rotate": {"name": N, "id": "…"}}           {"revoke": N}
 *
 * "create" and "update" also accept "maxKeys", "maxBytes", "rateBytes", and:
 *
 *     "ranges": [{"access": "read|write|write-only", "from": K, "to": K}, …], "roles": [R, …]
 *
 * An update that has limits but no permission fields leaves the permissions unchanged.
 *
 * `id` is the first 16 bytes of the token's SHA-256, in hex. The token itself stays with the client that generated it.
 */
import {
  type AuthReport,
  bytesField,
  type Grant,
  JsonObject,
  type ExtendedRights,
  prefixEnd,
  type QuotaUpdate,
  type RangeGrant,
  readArray,
  refuseAt,
  type ReportedToken,
  type RightsUpdate,
  type Role,
  ROOT_ROLE,
  timeJson,
  type TokenId,
} from '@kvd/protocol';
import type { ReplicaStatus } from '@kvd/replica';
import { insecureMembers, insecureMembersMessage } from '../../auth/insecure-members.js';
import type { Call } from '../call.js';
import { type Mutation, readMutation } from '../mutations.js';
import { bad } from '../query.js';
import { type HttpResponse, jsonResponse } from '../respond.js';

const RIGHTS_FIELDS = ['admin', 'read', 'write', 'ranges', 'roles'];
const QUOTA_FIELDS = ['maxKeys', 'maxBytes', 'rateBytes'];
const TOKEN_FIELDS = [...RIGHTS_FIELDS, 'ends', 'rate', ...QUOTA_FIELDS].join(', ');
const SAME_QUOTA: QuotaUpdate = { maxKeys: null, maxBytes: null, rateBytes: null };

export async function getAuth(call: Call): Promise<HttpResponse> {
  const query = call.query('tokens', 'consistency');
  const list = query.flag('tokens');
  const { report } = await call.read('auth', { type: 'auth', consistency: query.consistency(), list });
  return jsonResponse(200, reportJson(report, list));
}

export async function postAuth(
  call: Call,
  { members, needsToken }: Pick<ReplicaStatus, 'members' | 'needsToken'>,
): Promise<HttpResponse> {
  const send = readMutation(call);
  const body = new JsonObject(await call.json(), 'request', '');
  const mutation = readOne(body);
  body.end('one of enable, disable, create, update, rotate, revoke');
  // If authentication is already enabled, the state machine rejects the request. An unauthenticated client must not be
  // able to make this replica connect to others.
  const open = mutation.type === 'auth-enable' && !needsToken ? await insecureMembers(members) : [];
  if (open.length > 0) throw bad(insecureMembersMessage(open));
  return send(mutation);
}

function readOne(body: JsonObject): Mutation {
  if (body.has('enable')) return { type: 'auth-enable', ...readNamed(body, 'enable') };
  if (body.has('rotate')) return { type: 'token-rotate', ...readNamed(body, 'rotate') };
  if (body.has('create')) return readToken(new JsonObject(body.take('create'), 'create'));
  if (body.has('update')) return readUpdate(new JsonObject(body.take('update'), 'update'));
  if (body.has('revoke')) return { type: 'token-revoke', name: readText(body, 'revoke') };
  if (body.take('disable') === true) return { type: 'auth-disable' };
  return refuseAt('request', 'must contain one of enable, disable, create, update, rotate, revoke');
}

function readNamed(body: JsonObject, field: string): { readonly name: string; readonly token: TokenId } {
  const named = new JsonObject(body.take(field), field);
  const read = { name: readText(named, 'name'), token: readId(named) };
  named.end('name, id');
  return read;
}

function readToken(fields: JsonObject): Mutation {
  const { endsMs, rate, ...rights } = readRights(fields);
  const more = readMore(fields);
  const mutation: Mutation = {
    type: 'token-create',
    name: readText(fields, 'name'),
    token: readId(fields),
    rights: { ...rights, endsMs: endsMs ?? 0, rate: rate ?? 0 },
    ...more,
    ...readQuota(fields),
  };
  fields.end(`name, id, ${TOKEN_FIELDS}`);
  return mutation;
}

function readUpdate(fields: JsonObject): Mutation {
  const hasRights = RIGHTS_FIELDS.some((field) => fields.has(field));
  const name = readText(fields, 'name');
  const rights = readRights(fields);
  const rest = { ...readMore(fields), ...readQuota(fields) };
  fields.end(`name, ${TOKEN_FIELDS}`);
  const { endsMs, rate } = rights;
  if (hasRights || (rate === null && rest.quota === undefined))
    return { type: 'token-update', name, rights, ...rest };
  return { type: 'token-limit', name, limits: { endsMs, rate }, quota: rest.quota ?? SAME_QUOTA };
}

function readRights(fields: JsonObject): RightsUpdate {
  const prefixes = (access: Grant['access']): Grant[] =>
    listIn(fields, access, (prefix, path) => ({
      access,
      prefix: new JsonObject({ prefix }, path).bytes('prefix'),
    }));
  return {
    admin: fields.take('admin') === true,
    grants: [...prefixes('read'), ...prefixes('write')],
    endsMs: numberIn(fields, 'ends'),
    rate: numberIn(fields, 'rate'),
  };
}

/** Omitted if no quota is given, because older members do not support the field. */
function readQuota(fields: JsonObject): { readonly quota?: QuotaUpdate } {
  const [maxKeys = null, maxBytes = null, rateBytes = null] = QUOTA_FIELDS.map((name) =>
    numberIn(fields, name),
  );
  return (maxKeys ?? maxBytes ?? rateBytes) === null ? {} : { quota: { maxKeys, maxBytes, rateBytes } };
}

function numberIn(fields: JsonObject, name: string): number | null {
  return fields.has(name) ? fields.wholeNumber(name) : null;
}

/** Omitted if there are no ranges or roles, because older members do not support them. */
function readMore(fields: JsonObject): { readonly more?: ExtendedRights } {
  const ranges = listIn(fields, 'ranges', (range, path) => readRange(new JsonObject(range, path)));
  const roles = listIn(fields, 'roles', asText);
  return ranges.length + roles.length === 0 ? {} : { more: { ranges, roles } };
}

function readRange(fields: JsonObject): RangeGrant {
  const access = fields.take('access');
  if (access !== 'read' && access !== 'write' && access !== 'write-only')
    return refuseAt(fields.at('access'), 'must be read, write or write-only');
  const [from, to] = [fields.bytes('from'), fields.bytes('to')];
  fields.end('access, from, to');
  if (to.length > 0 && Buffer.compare(from, to) >= 0)
    return refuseAt(fields.at('to'), "must be greater than from, or '' for no upper bound");
  return { access, from, to };
}

/** An omitted list is empty. */
function listIn<T>(fields: JsonObject, name: string, read: (item: unknown, path: string) => T): T[] {
  return fields.has(name) ? readArray(fields.take(name), fields.at(name), read) : [];
}

function readText(fields: JsonObject, name: string): string {
  return asText(fields.take(name), fields.at(name));
}

function asText(text: unknown, path: string): string {
  return typeof text === 'string' ? text : refuseAt(path, 'must be a string');
}

function readId(fields: JsonObject): TokenId {
  const id = readText(fields, 'id');
  return /^[0-9a-f]{32}$/.test(id) ? id : refuseAt(fields.at('id'), 'must be 32 hex digits');
}

function reportJson({ enabled, name, tokens, roles = [] }: AuthReport, list: boolean): object {
  const who = name === '' ? {} : { name };
  // Members running older releases do not report the token's permissions.
  const [own] = tokens;
  if (!list) return { enabled, ...who, ...(own && { ...rightsJson(own, roles), ...limitsJson(own) }) };
  return {
    enabled,
    ...who,
    tokens: tokens.map((token) => ({
      name: token.name,
      ...rightsJson(token, roles),
      created: timeJson(token.createdMs),
      ...(token.rights.endsMs === 0 ? {} : { ends: timeJson(token.rights.endsMs) }),
      ...limitsJson(token),
      ...(token.hasPassword === true && { password: true }),
      ...(token.held !== undefined && { held: token.held }),
    })),
  };
}

/** The token's limits and its current usage. */
function limitsJson({ rights: { rate }, quota, used }: ReportedToken): object {
  const limits = Object.entries({ rate, ...quota }).filter(([, limit]) => limit > 0);
  return { ...Object.fromEntries(limits), ...(used && { used }) };
}

/**
 * All permissions of the token, including those from its roles. `grants` holds the prefix permissions, which every
 * client understands; all others are in `ranges`.
 */
function rightsJson({ rights, more }: ReportedToken, roles: readonly Role[]): object {
  const ofRoles = roles.filter(({ name }) => more?.roles.includes(name)).flatMap(({ ranges }) => ranges);
  const ranges = [...(more?.ranges ?? []), ...ofRoles];
  const grants = [...rights.grants, ...ranges.flatMap(asGrant)];
  const others = ranges.filter((range) => asGrant(range).length === 0);
  return {
    admin: rights.admin || more?.roles.includes(ROOT_ROLE) === true,
    grants: grants.map(({ access, prefix }) => ({ access, ...bytesField('prefix', prefix) })),
    ...(others.length > 0 && {
      ranges: others.map(({ access, from, to }) => ({
        access,
        ...bytesField('from', from),
        ...bytesField('to', to),
      })),
    }),
    ...(more !== undefined && more.roles.length > 0 && { roles: more.roles }),
  };
}

/** Converts a range permission to the equivalent prefix permission, if there is one. */
function asGrant({ access, from, to }: RangeGrant): readonly Grant[] {
  const isPrefix = access !== 'write-only' && Buffer.compare(prefixEnd(from), to) === 0;
  return isPrefix ? [{ access, prefix: from }] : [];
}
