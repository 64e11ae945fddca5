/**
 * GET /v1/auth says whether rights are on and whose token the request has; with ?tokens=true, to an admin,
 * which tokens there are. POST /v1/auth changes them:
 *
 *     {"enable": {"name": "admin", "id": "…"}}     {"disable": true}
 *     {"create": {"name": N, "id": "…", "admin": false, "read": [P, …], "write": [P, …], "ends": MS, "rate": N}}
 *     {"update": {"name": N, "admin": false, "read": [P, …], "write": [P, …]}}, with "ends" and "rate" if they change
 *     both with "ranges": [{"access": "read|write|write-only", "from": K, "to": K}, …] and "roles": [R, …],
 *     and with "maxKeys", "maxBytes" and "rateBytes". An update with limits and without any rights leaves the rights.
 *     {"rotate": {"name": N, "id": "…"}}           {"revoke": N}
 *
 * `id` is the first 16 bytes of the token's SHA-256 as hex. The token itself stays with who made it.
 */
import {
  type AuthReport,
  bytesField,
  type Grant,
  JsonObject,
  type MoreRights,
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
import { openMembers, worthless } from '../rights/open-members.js';
import type { Call } from './call.js';
import { type Mutation, readMutation } from './mutations.js';
import { bad } from './query.js';
import { type Answer, jsonAnswer } from './respond.js';

const RIGHTS_FIELDS = ['admin', 'read', 'write', 'ranges', 'roles'];
const QUOTA_FIELDS = ['maxKeys', 'maxBytes', 'rateBytes'];
const TOKEN_FIELDS = [...RIGHTS_FIELDS, 'ends', 'rate', ...QUOTA_FIELDS].join(', ');
const SAME_QUOTA: QuotaUpdate = { maxKeys: null, maxBytes: null, rateBytes: null };

export async function getAuth(call: Call): Promise<Answer> {
  const query = call.query('tokens', 'consistency');
  const list = query.flag('tokens');
  const { report } = await call.read('auth', { type: 'auth', consistency: query.consistency(), list });
  return jsonAnswer(200, reportJson(report, list));
}

export async function postAuth(
  call: Call,
  { members, needsToken }: Pick<ReplicaStatus, 'members' | 'needsToken'>,
): Promise<Answer> {
  const send = readMutation(call);
  const body = new JsonObject(await call.json(), 'request', '');
  const mutation = readOne(body);
  body.end('one of enable, disable, create, update, rotate, revoke');
  // Where rights are on, the state refuses. A stranger must not make this replica connect to others.
  const open = mutation.type === 'auth-enable' && !needsToken ? await openMembers(members) : [];
  if (open.length > 0) throw bad(worthless(open));
  return send(mutation);
}

function readOne(body: JsonObject): Mutation {
  if (body.has('enable')) return { type: 'auth-enable', ...readNamed(body, 'enable') };
  if (body.has('rotate')) return { type: 'token-rotate', ...readNamed(body, 'rotate') };
  if (body.has('create')) return readToken(new JsonObject(body.take('create'), 'create'));
  if (body.has('update')) return readUpdate(new JsonObject(body.take('update'), 'update'));
  if (body.has('revoke')) return { type: 'token-revoke', name: readText(body, 'revoke') };
  if (body.take('disable') === true) return { type: 'auth-disable' };
  return refuseAt('request', 'has none of enable, disable, create, update, rotate, revoke');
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

/** Absent if none is given, since older members do not know it. */
function readQuota(fields: JsonObject): { readonly quota?: QuotaUpdate } {
  const [maxKeys = null, maxBytes = null, rateBytes = null] = QUOTA_FIELDS.map((name) =>
    numberIn(fields, name),
  );
  return (maxKeys ?? maxBytes ?? rateBytes) === null ? {} : { quota: { maxKeys, maxBytes, rateBytes } };
}

function numberIn(fields: JsonObject, name: string): number | null {
  return fields.has(name) ? fields.wholeNumber(name) : null;
}

/** Absent if there are none, since older members do not know them. */
function readMore(fields: JsonObject): { readonly more?: MoreRights } {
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
    return refuseAt(fields.at('to'), "must come after from; '' is for no end");
  return { access, from, to };
}

/** A list that is not given is empty. */
function listIn<T>(fields: JsonObject, name: string, read: (item: unknown, path: string) => T): T[] {
  return fields.has(name) ? readArray(fields.take(name), fields.at(name), read) : [];
}

function readText(fields: JsonObject, name: string): string {
  return asText(fields.take(name), fields.at(name));
}

function asText(text: unknown, path: string): string {
  return typeof text === 'string' ? text : refuseAt(path, 'must be text');
}

function readId(fields: JsonObject): TokenId {
  const id = readText(fields, 'id');
  return /^[0-9a-f]{32}$/.test(id) ? id : refuseAt(fields.at('id'), 'must be 32 hex digits');
}

function reportJson({ enabled, name, tokens, roles = [] }: AuthReport, list: boolean): object {
  const who = name === '' ? {} : { name };
  // Members of older releases do not tell what the token may do.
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

/** The limits that the token has, and what it uses. */
function limitsJson({ rights: { rate }, quota, used }: ReportedToken): object {
  const limits = Object.entries({ rate, ...quota }).filter(([, limit]) => limit > 0);
  return { ...Object.fromEntries(limits), ...(used && { used }) };
}

/**
 * All that the token may do, also by its roles. `grants` has the rights by prefix, which every client knows; those of
 * another kind are in `ranges`.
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

/** The same right by prefix, if it is one. */
function asGrant({ access, from, to }: RangeGrant): readonly Grant[] {
  const isPrefix = access !== 'write-only' && Buffer.compare(prefixEnd(from), to) === 0;
  return isPrefix ? [{ access, prefix: from }] : [];
}
