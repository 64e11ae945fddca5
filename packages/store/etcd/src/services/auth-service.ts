/**
 * Implements etcd's Auth service (etcdserverpb/rpc.proto, authpb/auth.proto) on top of kvd's own access control.
 *
 * kvd has tokens instead of users: a token is a named identity with permissions, which a client normally proves with a
 * generated secret. Each etcd user is a kvd token, usually with a password instead of a secret. Roles hold the same
 * kind of range permissions that tokens can have. Logging in with a password returns a temporary auth token. Logging in
 * with a user's name and its secret as the password returns that secret.
 *
 * Each method is declared as `unary(gRPC name, JSON path, request type, response type, handler)`. A change first reads
 * an `AuthReport`, the list of users and roles, to fail with the same error as etcd, and then sends a kvd command.
 *
 * In kvd's commands and reports, `rights` holds a user's admin flag, prefix permissions and limits, `more` its roles
 * and range permissions, and `given` is true for a grant and false for a revocation. `caller` is the call's context.
 */
import {
  type AuthReport,
  certificateIdOf,
  hasSecret,
  NO_EXTENDED_PERMISSIONS,
  type RangeAccess,
  type RangeGrant,
  type ReportedToken,
  type Role,
  ROOT_ROLE,
  TOKEN_PREFIX,
  tokenIdOf,
} from '@kvd/store-protocol';
import {
  bool,
  bytes,
  define,
  type DraftOf,
  message,
  messages,
  enumeration,
  string,
  strings,
  safeInteger,
} from '../codec/message.js';
import { isEmpty, type KeyRange, NO_BYTES, rangeOf, SMALLEST_KEY } from '../kv/ranges.js';
import { read } from '../kv/reads.js';
import { mutateAtRevision, type GuardableMutation } from '../kv/writes.js';
import { HeaderOnlyResponse, Empty, response } from '../codec/kv-messages.js';
import type { Caller } from '../ports.js';
import { allowUnauthenticated, unary } from './method.js';
import { CODE, isStatus, status, StatusError, type StatusName } from './status.js';

const ROOT_USER = 'root';
const ROOT_CANNOT_LOG_IN_MESSAGE = `the user ${ROOT_USER} has no password, and client certificates are unavailable without TLS`;
/** The `rights` of a new user. 0 means no expiry (`endsMs`) and no rate limit (`rate`). */
const NO_PERMISSIONS = { admin: false, grants: [], endsMs: 0, rate: 0 };
/** kvd's names for etcd's READ, WRITE and READWRITE, indexed by their number. kvd's `write` includes reading. */
const ACCESS: readonly RangeAccess[] = ['read', 'write-only', 'write'];
/** Read and write access to all keys. A `range_end` of one zero byte means no upper bound. */
const ROOT_PERMISSION = { permType: ACCESS.indexOf('write'), key: NO_BYTES, range_end: SMALLEST_KEY };

// Protobuf messages that several methods share. `string(1)` declares a string with the field number 1.
const name = string(1);
const ByName = define({ name });
const ByRole = define({ role: string(1) });
const Login = define({ name, password: string(2) });
const Roles = response({ roles: strings(2) });
const KEYS = { key: bytes(2), range_end: bytes(3) };
const Permission = define({ permType: enumeration(1, ['READ', 'WRITE', 'READWRITE']), ...KEYS });

export const AUTH = [
  unary('etcdserverpb.Auth/AuthEnable', '/v3/auth/enable', Empty, HeaderOnlyResponse, async (caller) => {
    const { ports } = caller;
    const { enabled } = await readFullReport(caller);
    const reason = enabled ? null : await ports.authIneffectiveReason();
    if (reason !== null) throw new StatusError(CODE.failedPrecondition, reason);
    // `auth-resume` enables authentication with the existing users. The root user must then be able to log in.
    return changeAuth(caller, { type: 'auth-resume' }, (report) => {
      const root = userIn(report, ROOT_USER);
      if (root === undefined) return 'rootUserNotFound';
      if (!root.rights.admin && !hasRole(root, ROOT_ROLE)) return 'rootRoleNotFound';
      if (ports.hasTls || root.hasPassword || hasSecret(root)) return null;
      throw new StatusError(CODE.failedPrecondition, ROOT_CANNOT_LOG_IN_MESSAGE);
    });
  }),
  unary('etcdserverpb.Auth/AuthDisable', '/v3/auth/disable', Empty, HeaderOnlyResponse, (caller) =>
    changeAuth(caller, { type: 'auth-disable' }, () => null),
  ),
  allowUnauthenticated(
    unary(
      'etcdserverpb.Auth/AuthStatus',
      '/v3/auth/status',
      Empty,
      response({ enabled: bool(2), authRevision: safeInteger(3) }),
      async (caller) => {
        // After this linearizable read, the local state has caught up with the leader's.
        const { enabled } = await readOwnReport(caller);
        return { enabled, authRevision: authRevisionOf(caller) };
      },
    ),
  ),
  allowUnauthenticated(
    unary(
      'etcdserverpb.Auth/Authenticate',
      '/v3/auth/authenticate',
      Login,
      response({ token: string(2) }),
      async (caller, { name, password }) => {
        const { replicaClientOf, logins } = caller.ports;
        const isSecret = password.startsWith(TOKEN_PREFIX);
        const userId = isSecret ? tokenIdOf(password) : caller.userId;
        // If the password is a user's secret, read as that user: `report.name` is then the user's name.
        const report = await readOwnReport({ ...caller, userId, replicaClient: replicaClientOf(userId) });
        if (!report.enabled) throw status('authNotEnabled');
        const isOwnSecret = isSecret && name !== '' && report.name === name;
        const authToken = isOwnSecret ? password : await logins.logIn(name, password, caller);
        // The user may have typed a secret as the name, and a secret must not appear in the log.
        const nameForLog = name.startsWith(TOKEN_PREFIX)
          ? 'this name'
          : `the name ${JSON.stringify(name.slice(0, 64))}`;
        if (authToken === null) throw status('authFailed', `no token has ${nameForLog} and this password`);
        return { token: authToken };
      },
    ),
  ),

  unary(
    'etcdserverpb.Auth/UserAdd',
    '/v3/auth/user/add',
    define({ name, password: string(2), options: message(3, define({ no_password: bool(1) })) }),
    HeaderOnlyResponse,
    async (caller, { name, password: plaintext, options }) => {
      if (name === '') throw status('userEmpty');
      const isNew: AuthChangeCheck = (report) => (userIn(report, name) ? 'userExists' : null);
      // Checked before the password is hashed, because that takes long.
      await checkAuthChange(caller, isNew);
      const password = options?.no_password ? null : await caller.ports.logins.newPassword(plaintext, caller);
      // The user has no secret until `kvctl token rotate` creates one. So the user gets the id that a client
      // certificate with this name maps to.
      const userId = certificateIdOf(name);
      return changeAuth(
        caller,
        {
          type: 'token-create',
          name,
          token: userId,
          rights: NO_PERMISSIONS,
          more: NO_EXTENDED_PERMISSIONS,
          password,
        },
        isNew,
      );
    },
  ),
  unary('etcdserverpb.Auth/UserGet', '/v3/auth/user/get', ByName, Roles, async (caller, { name }) => {
    const user = await findUserOrRole(caller, userIn, name);
    if (user === undefined) throw status('userNotFound');
    return { roles: user.more?.roles };
  }),
  unary(
    'etcdserverpb.Auth/UserList',
    '/v3/auth/user/list',
    Empty,
    response({ users: strings(2) }),
    async (caller) => {
      const { tokens } = await readFullReport(caller);
      return { users: tokens.map(({ name }) => name) };
    },
  ),
  unary(
    'etcdserverpb.Auth/UserDelete',
    '/v3/auth/user/delete',
    ByName,
    HeaderOnlyResponse,
    (caller, { name }) =>
      changeAuth(caller, { type: 'token-revoke', name }, (report) =>
        report.enabled && name === ROOT_USER ? 'invalidAuthMgmt' : missingUserStatus(report, name),
      ),
  ),
  unary(
    'etcdserverpb.Auth/UserChangePassword',
    '/v3/auth/user/changepw',
    Login,
    HeaderOnlyResponse,
    async (caller, { name, password: plaintext }) => {
      const exists: AuthChangeCheck = (report) => missingUserStatus(report, name);
      await checkAuthChange(caller, exists);
      const password = await caller.ports.logins.newPassword(plaintext, caller);
      return changeAuth(caller, { type: 'token-password', name, password }, exists);
    },
  ),
  unary(
    'etcdserverpb.Auth/UserGrantRole',
    '/v3/auth/user/grant',
    define({ user: string(1), role: string(2) }),
    HeaderOnlyResponse,
    (caller, { user: name, role }) =>
      changeAuth(
        caller,
        { type: 'token-role', name, role, given: true },
        (report) =>
          missingUserStatus(report, name) ?? (role === ROOT_ROLE ? null : missingRoleStatus(report, role)),
      ),
  ),
  unary(
    'etcdserverpb.Auth/UserRevokeRole',
    '/v3/auth/user/revoke',
    define({ name, role: string(2) }),
    HeaderOnlyResponse,
    (caller, { name, role }) =>
      changeAuth(caller, { type: 'token-role', name, role, given: false }, (report) => {
        if (report.enabled && name === ROOT_USER && role === ROOT_ROLE) return 'invalidAuthMgmt';
        return (
          missingUserStatus(report, name) ?? (hasRole(userIn(report, name), role) ? null : 'roleNotGranted')
        );
      }),
  ),

  unary(
    'etcdserverpb.Auth/RoleAdd',
    '/v3/auth/role/add',
    ByName,
    HeaderOnlyResponse,
    (caller, { name: role }) => {
      if (role === '') throw status('roleEmpty');
      return changeAuth(caller, { type: 'role-create', role }, (report) =>
        roleIn(report, role) ? 'roleExists' : null,
      );
    },
  ),
  unary(
    'etcdserverpb.Auth/RoleGet',
    '/v3/auth/role/get',
    ByRole,
    response({ perm: messages(2, Permission) }),
    async (caller, { role: name }) => {
      const role = await findUserOrRole(caller, roleIn, name);
      if (role === undefined) throw status('roleNotFound');
      return { perm: name === ROOT_ROLE ? [ROOT_PERMISSION] : role.ranges.map(permissionOf) };
    },
  ),
  unary('etcdserverpb.Auth/RoleList', '/v3/auth/role/list', Empty, Roles, async (caller) => {
    const { roles } = await readFullReport(caller);
    return { roles: roles?.map(({ name }) => name) };
  }),
  unary(
    'etcdserverpb.Auth/RoleDelete',
    '/v3/auth/role/delete',
    ByRole,
    HeaderOnlyResponse,
    (caller, { role }) =>
      changeAuth(caller, { type: 'role-delete', role }, (report) =>
        report.enabled && role === ROOT_ROLE ? 'invalidAuthMgmt' : missingRoleStatus(report, role),
      ),
  ),
  unary(
    'etcdserverpb.Auth/RoleGrantPermission',
    '/v3/auth/role/grant',
    define({ name, perm: message(2, Permission) }),
    HeaderOnlyResponse,
    (caller, { name: role, perm }) => {
      if (perm === null) throw status('permissionNotGiven');
      const access = ACCESS[perm.permType];
      const range = grantRangeOf(perm);
      if (access === undefined || isEmpty(range)) throw status('invalidAuthMgmt');
      return changeAuth(
        caller,
        { type: 'role-grant', role, grant: { access, ...range }, given: true },
        (report) => missingRoleStatus(report, role),
      );
    },
  ),
  unary(
    'etcdserverpb.Auth/RoleRevokePermission',
    '/v3/auth/role/revoke',
    define({ role: string(1), ...KEYS }),
    HeaderOnlyResponse,
    (caller, { role, ...keys }) => {
      const { from, to } = grantRangeOf(keys);
      const isSameRange = (other: KeyRange): boolean =>
        Buffer.compare(from, other.from) === 0 && Buffer.compare(to, other.to) === 0;
      return changeAuth(
        caller,
        { type: 'role-grant', role, grant: { access: 'read', from, to }, given: false },
        (report) =>
          missingRoleStatus(report, role) ??
          (roleIn(report, role)?.ranges.some(isSameRange) ? null : 'permissionNotGranted'),
      );
    },
  ),
];

/**
 * Returns the error with which etcd would reject a change, given the current users and roles, or null if it would
 * accept it.
 */
type AuthChangeCheck = (report: AuthReport) => StatusName | null;

/** Reads all users and roles, which only admins may do. */
async function readFullReport(caller: Caller): Promise<AuthReport> {
  return (await read(caller, { type: 'auth', consistency: 'linearizable', list: true }, 'auth')).report;
}

/** Reads the caller's own user and roles, and whether authentication is enabled. */
async function readOwnReport(caller: Caller): Promise<AuthReport> {
  return (await read(caller, { type: 'auth', consistency: 'linearizable', list: false }, 'auth')).report;
}

/**
 * Looks for a user or a role among the caller's own, which every user may read, and then in the full list, which only
 * admins may read.
 */
async function findUserOrRole<Found>(
  caller: Caller,
  find: (report: AuthReport, name: string) => Found,
  name: string,
): Promise<Found> {
  return find(await readOwnReport(caller), name) ?? find(await readFullReport(caller), name);
}

/** @throws StatusError */
async function checkAuthChange(caller: Caller, check: AuthChangeCheck): Promise<void> {
  const refusal = check(await readFullReport(caller));
  if (refusal !== null) throw status(refusal);
}

/**
 * Changes users or roles. etcd reports exactly why it rejects a change, so `check` runs on the current users and roles
 * before the command is sent. If the command fails anyway, `check` runs again to find etcd's error for the new state.
 *
 * kvd's state machine repeats these checks when it applies the command, except those about the user root, which has no
 * special meaning in kvd. A change that concerns root therefore carries the precondition `authRevision` (0: none): it
 * is applied only if no user or role has changed since the check. Otherwise it is checked and sent again.
 */
async function changeAuth(
  caller: Caller,
  command: GuardableMutation,
  check: AuthChangeCheck,
): Promise<DraftOf<typeof HeaderOnlyResponse>> {
  const deadlineMs = performance.now() + caller.timeoutMs;
  const concernsRoot =
    command.type === 'auth-resume' ||
    (command.type === 'token-revoke' && command.name === ROOT_USER) ||
    (command.type === 'token-role' && command.name === ROOT_USER && !command.given);
  for (;;) {
    // Taken before the check: if the value is the same when the command is applied, the check saw exactly that state.
    const authRevision = concernsRoot ? authRevisionOf(caller) : 0;
    await checkAuthChange(caller, check);
    try {
      const { revision } = await mutateAtRevision(caller, command, { authRevision });
      return { header: caller.headers.at(revision) };
    } catch (error) {
      // After a timeout the change may have been applied, and the check would then fail because of that change.
      if (!(error instanceof StatusError) || isStatus(error, 'timedOut')) throw error;
      await checkAuthChange(caller, check);
      const isAuthRevisionStale = concernsRoot && authRevision !== authRevisionOf(caller);
      if (!isAuthRevisionStale || performance.now() >= deadlineMs) throw error;
    }
  }
}

/** Counts the changes of users and roles that this replica has applied, from 1. */
function authRevisionOf({ ports }: Caller): number {
  return 1 + ports.authChangeCount();
}

function userIn({ tokens }: AuthReport, name: string): ReportedToken | undefined {
  return tokens.find((token) => token.name === name);
}

function roleIn({ roles }: AuthReport, name: string): Role | undefined {
  return roles?.find((role) => role.name === name);
}

function missingUserStatus(report: AuthReport, name: string): StatusName | null {
  return userIn(report, name) ? null : 'userNotFound';
}

function missingRoleStatus(report: AuthReport, name: string): StatusName | null {
  return roleIn(report, name) ? null : 'roleNotFound';
}

function hasRole(user: ReportedToken | undefined, role: string): boolean {
  return user?.more?.roles.includes(role) === true;
}

/**
 * Converts the keys of an etcd permission to a kvd range. etcd's smallest key is one zero byte, but native kvd clients
 * start a scan of all keys at the empty key. So a range from etcd's smallest key is extended to the empty key. A
 * permission without a key becomes an empty range.
 */
function grantRangeOf(keys: Parameters<typeof rangeOf>[0]): KeyRange {
  if (keys.key.length === 0) return { from: SMALLEST_KEY, to: SMALLEST_KEY };
  const { from, to } = rangeOf(keys);
  const startsAtSmallestKey = keys.range_end.length > 0 && SMALLEST_KEY.equals(from);
  return { from: startsAtSmallestKey ? NO_BYTES : from, to };
}

/** The inverse of `grantRangeOf()`. A range that ends at its first key plus a zero byte holds only that key. */
function permissionOf({ access, from, to }: RangeGrant): DraftOf<typeof Permission> {
  const isSingleKey = Buffer.concat([from, SMALLEST_KEY]).equals(to);
  return {
    permType: ACCESS.indexOf(access),
    key: from.length === 0 ? SMALLEST_KEY : from,
    ...(!isSingleKey && { range_end: to.length === 0 ? SMALLEST_KEY : to }),
  };
}
