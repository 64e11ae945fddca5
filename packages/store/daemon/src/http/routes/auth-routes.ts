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
 *     "erase": [P, …], "ranges": [{"access": "read|write|write-only|erase", "from": K, "to": K}, …], "roles": [R, …]
 *     "allKeys": ["read|write|write-only|erase", …]
 *
 * Only "allKeys" grants every key, because an empty prefix is usually a variable that is not set. It is stored as one.
 *
 * N is a token name, P a key prefix, K a key and R a role. "ends" is the token's expiration time. An update that has
 * limits but no permission fields leaves the permissions unchanged.
 *
 * `id` is the first 16 bytes of the token's SHA-256, in hex. The token itself stays with the client that generated it.
 *
 * A token is the secret with which a client authenticates. "rate" limits its requests per second, and "rateBytes" its
 * bytes per second. "maxKeys" and "maxBytes" limit what it may store.
 *
 * This file converts between that JSON and the replica's commands and reports, in which a token has three fields:
 *
 * - `rights`: the admin flag, the prefix permissions (`grants`), the expiration time (`endsMs`) and `rate`.
 * - `more`: the range permissions and the roles.
 * - `quota`: `maxKeys`, `maxBytes` and `rateBytes`.
 *
 * For a limit or expiration time, 0 means none, and null in an update means unchanged.
 */
import { type HttpResponse, jsonResponse } from '@kvd/host';
import {
  ANY_TOKEN,
  type AuthReport,
  bytesField,
  type Grant,
  type ExtendedPermissions,
  KvdError,
  prefixEnd,
  type QuotaUpdate,
  rejectField,
  type ReportedToken,
  type PermissionsUpdate,
  type Role,
  ROOT_ROLE,
  timeJson,
  type TokenId,
  type TokenRangeGrant,
  UNCHANGED_QUOTA,
} from '@kvd/store-protocol';
import type { ReplicaStatus } from '@kvd/store-service';
import { insecureMembers, insecureMembersMessage } from '../../auth/insecure-members.js';
import type { HttpCall } from '../call.js';
import { type BytesField, bytesOf } from '../check-json.js';
import { type Mutation, prepareMutation } from '../mutations.js';
import { badRequest } from '../query.js';
import type { RouteTargets } from '../route.js';

interface TokenSecret {
  readonly name: string;
  readonly id: TokenId;
}

interface RangePermission extends BytesField<'from' | 'to'> {
  readonly access: TokenRangeGrant['access'];
}

interface TokenSettings
  extends Partial<Record<'read' | 'write' | 'erase' | 'roles', readonly string[]>>,
    Partial<Record<'ends' | 'rate' | keyof QuotaUpdate, number>> {
  readonly name: string;
  readonly admin?: boolean;
  readonly ranges?: readonly RangePermission[];
  readonly allKeys?: readonly TokenRangeGrant['access'][];
}

/** It has exactly one field. */
interface AuthChange {
  readonly enable?: TokenSecret;
  readonly disable?: boolean;
  readonly create?: TokenSecret & TokenSettings;
  readonly update?: TokenSettings;
  readonly rotate?: TokenSecret;
  readonly revoke?: string;
}

const PERMISSION_FIELDS = ['admin', 'read', 'write', 'erase', 'ranges', 'allKeys', 'roles'];
const EMPTY = new Uint8Array(0);

export async function getAuth(call: HttpCall, { authorizer }: RouteTargets): Promise<HttpResponse> {
  const { query } = call;
  const list = query.flag('tokens');
  // The route is open to all, but protected mode applies to the list.
  const refusal = list ? await authorizer.refusalOf(ANY_TOKEN, call.token, call.request) : null;
  if (refusal !== null) throw new KvdError(refusal.code, refusal.message);
  const { report } = await call.read('auth', { type: 'auth', ...query.consistency(), list });
  return jsonResponse(200, reportJson(report, list));
}

export async function postAuth(
  call: HttpCall<AuthChange>,
  { members, needsToken }: Pick<ReplicaStatus, 'members' | 'needsToken'>,
): Promise<HttpResponse> {
  const mutate = prepareMutation(call);
  const mutation = mutationOf(call.body);
  // Authentication protects nothing while a member on another machine accepts connections without TLS, so each member
  // is contacted before it is enabled. If it is already enabled (`needsToken`), the state machine rejects the request
  // anyway. The check is then skipped, so that an unauthenticated client cannot make this replica open connections.
  const membersWithoutTls =
    mutation.type === 'auth-enable' && !needsToken ? await insecureMembers(members) : [];
  if (membersWithoutTls.length > 0) throw badRequest(insecureMembersMessage(membersWithoutTls));
  return mutate(mutation);
}

function mutationOf({ enable, disable, create, update, rotate, revoke }: AuthChange): Mutation {
  if (enable !== undefined) return { type: 'auth-enable', name: enable.name, token: enable.id };
  if (rotate !== undefined) return { type: 'token-rotate', name: rotate.name, token: rotate.id };
  if (create !== undefined) return creationOf(create);
  if (update !== undefined) return updateOf(update);
  if (revoke !== undefined) return { type: 'token-revoke', name: revoke };
  if (disable === true) return { type: 'auth-disable' };
  throw new Error('the schema has accepted a request without a change');
}

function creationOf(token: TokenSecret & TokenSettings): Mutation {
  const { name, id, ends = 0, rate = 0 } = token;
  const rights = { ...rightsOf(token, 'create'), endsMs: ends, rate };
  return {
    type: 'token-create',
    name,
    token: id,
    rights,
    ...rangesAndRolesOf(token, 'create'),
    ...quotaOf(token),
  };
}

/** `token-update` replaces the permissions. `token-limit` keeps them, and is for a request that has only limits. */
function updateOf(token: TokenSettings): Mutation {
  const { name, ends = null, rate = null } = token;
  const limits = { endsMs: ends, rate };
  const { quota } = quotaOf(token);
  if ((rate !== null || quota !== undefined) && !PERMISSION_FIELDS.some((field) => field in token))
    return { type: 'token-limit', name, limits, quota: quota ?? UNCHANGED_QUOTA };
  const rights = { ...rightsOf(token, 'update'), ...limits };
  return { type: 'token-update', name, rights, ...rangesAndRolesOf(token, 'update'), ...quotaOf(token) };
}

function rightsOf(token: TokenSettings, path: string): Pick<PermissionsUpdate, 'admin' | 'grants'> {
  const grantsOf = (access: Grant['access']): Grant[] =>
    prefixesOf(token, access, path).map((prefix) => ({ access, prefix }));
  return { admin: token.admin ?? false, grants: [...grantsOf('read'), ...grantsOf('write')] };
}

function prefixesOf(token: TokenSettings, access: TokenRangeGrant['access'], path: string): Uint8Array[] {
  const given = access === 'write-only' ? [] : (token[access] ?? []);
  const prefixes = given.map((prefix, i) => {
    const field = `${path}.${access}[${i}]`;
    if (prefix === '') rejectField(field, `is empty, which ${everyKeyRemedy(access)}`);
    return bytesOf({ prefix }, 'prefix', field);
  });
  return token.allKeys?.includes(access) ? [EMPTY, ...prefixes] : prefixes;
}

function everyKeyRemedy(access: TokenRangeGrant['access']): string {
  return `would cover every key; if you mean that, use "allKeys": ["${access}"]`;
}

/** The field is omitted if no quota is given, because older members do not support it. */
function quotaOf(token: TokenSettings): { readonly quota?: QuotaUpdate } {
  const { maxKeys = null, maxBytes = null, rateBytes = null } = token;
  return (maxKeys ?? maxBytes ?? rateBytes) === null ? {} : { quota: { maxKeys, maxBytes, rateBytes } };
}

/** The field is omitted if there are none, because older members do not support them. */
function rangesAndRolesOf(token: TokenSettings, path: string): { readonly more?: ExtendedPermissions } {
  const { roles = [] } = token;
  const ranges = [
    ...(token.ranges ?? []).map((range, i) => rangeGrantOf(range, `${path}.ranges[${i}]`)),
    ...(['write-only', 'erase'] as const).flatMap((access) =>
      prefixesOf(token, access, path).map((from): TokenRangeGrant => ({ access, from, to: prefixEnd(from) })),
    ),
  ];
  return ranges.length + roles.length === 0 ? {} : { more: { ranges, roles } };
}

function rangeGrantOf(range: RangePermission, path: string): TokenRangeGrant {
  const [from, to] = [bytesOf(range, 'from', path), bytesOf(range, 'to', path)];
  if (from.length + to.length === 0)
    rejectField(path, `has two empty ends, which ${everyKeyRemedy(range.access)}`);
  if (to.length > 0 && Buffer.compare(from, to) >= 0)
    rejectField(`${path}.to`, "must be greater than from, or '' for no upper bound");
  return { access: range.access, from, to };
}

/** @param list whether the report lists all tokens, or describes only the requesting one */
function reportJson({ enabled, name, tokens, roles = [] }: AuthReport, list: boolean): object {
  const nameField = name === '' ? {} : { name };
  // Without `list`, `tokens` holds just the requesting token, if there is one.
  const [ownToken] = tokens;
  if (!list)
    return {
      enabled,
      ...nameField,
      ...(ownToken && { ...permissionsJson(ownToken, roles), ...limitsJson(ownToken) }),
    };
  return {
    enabled,
    ...nameField,
    tokens: tokens.map((token) => ({
      name: token.name,
      ...permissionsJson(token, roles),
      created: timeJson(token.createdMs),
      ...(token.rights.endsMs === 0 ? {} : { ends: timeJson(token.rights.endsMs) }),
      ...limitsJson(token),
      ...(token.hasPassword === true && { password: true }),
      // How many resources, such as idempotency keys, the token currently holds.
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
function permissionsJson({ rights, more: rangesAndRoles }: ReportedToken, roles: readonly Role[]): object {
  const roleRanges = roles
    .filter(({ name }) => rangesAndRoles?.roles.includes(name))
    .flatMap(({ ranges }) => ranges);
  const ranges = [...(rangesAndRoles?.ranges ?? []), ...roleRanges];
  const grants = [...rights.grants, ...ranges.flatMap(asGrant)];
  const nonPrefixRanges = ranges.filter((range) => asGrant(range).length === 0);
  return {
    admin: rights.admin || rangesAndRoles?.roles.includes(ROOT_ROLE) === true,
    grants: grants.map(({ access, prefix }) => ({ access, ...bytesField('prefix', prefix) })),
    ...(nonPrefixRanges.length > 0 && {
      ranges: nonPrefixRanges.map(({ access, from, to }) => ({
        access,
        ...bytesField('from', from),
        ...bytesField('to', to),
      })),
    }),
    ...(rangesAndRoles !== undefined && rangesAndRoles.roles.length > 0 && { roles: rangesAndRoles.roles }),
  };
}

/** Returns the prefix permission that is equivalent to a range permission, as a list of one, or else an empty list. */
function asGrant({ access, from, to }: TokenRangeGrant): readonly Grant[] {
  const isPrefix = (access === 'read' || access === 'write') && Buffer.compare(prefixEnd(from), to) === 0;
  return isPrefix ? [{ access, prefix: from }] : [];
}
