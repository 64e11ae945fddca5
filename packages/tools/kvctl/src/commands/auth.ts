/**
 * `kvctl auth` and `kvctl token`: enable authentication, and manage tokens. A token is a secret that a client sends to
 * authenticate. It has a name, permissions on keys, and optionally an expiry, rate limits and storage quotas.
 *
 * kvctl generates each secret locally and sends the cluster only the token's id, which is a hash of the secret. The
 * secret therefore appears nowhere but on stdout.
 */
import {
  journalPrefix,
  type JsonFields,
  JsonObject,
  prefixEnd,
  queuePrefix,
  TOKEN_RATE_MAX,
  tokenIdOf,
  type TokenStorageUsage,
} from '@kvd/store-protocol';
import { CONNECTION_OPTIONS } from '../cli/define/globals.js';
import {
  flag,
  type OptionKind,
  optionalText,
  NUMBER_MAX,
  read,
  repeatable,
  parseSize,
  sizeText,
  parseDurationMs,
  text,
  parseInteger,
} from '../cli/option-kinds.js';
import { type Args, command, type CommandRows } from '../cli/command-table.js';
import type { Context } from '../context.js';
import { usage } from '../errors.js';
import { objectsIn } from '../http.js';
import { fetchAuthStatus, changeAuth, newToken, recoverAdmin } from '../auth/auth-client.js';

/** The default timeout of `auth recover`. It is long because a leader election may have to finish first. */
const RECOVER_TIMEOUT_MS = 15_000;

/** Defines an option for a rate limit or quota. The value `none` is sent as 0, which removes the limit. */
const limitOption = (
  describe: string,
  parseLimit: (input: string, flag: string) => number,
): OptionKind<number | undefined> =>
  read(`${describe}; none removes the limit`, (input, flag) =>
    input === 'none' ? 0 : parseLimit(input, flag),
  );

const ACCESSES = ['read', 'write', 'write-only', 'erase'];

const name = text('the name of the token, which the history shows');
const tokenOptions = {
  name,
  read: repeatable('grant read access to this prefix'),
  write: repeatable('grant read and write access to this prefix'),
  'write-only': repeatable('grant write-only access to this prefix'),
  erase: repeatable('allow erasing the keys with this prefix, which --write does not'),
  'erase-queue': repeatable('allow erasing the jobs of this queue'),
  'erase-journal': repeatable('allow erasing the entries of this journal'),
  'all-keys': repeatable('grant this access to every key: read, write, write-only or erase'),
  range: repeatable(
    "grant access to a key range: read, write, write-only or erase, the first key, and the exclusive end ('' for none)",
    // Each --range takes three arguments.
    3,
  ),
  role: repeatable(
    'grant the permissions of this role, as created by etcdctl role; the role kvd-backup may take backups',
  ),
  admin: flag('grant all permissions'),
  ttl: optionalText('expire the token after this duration, such as 90d'),
  rate: limitOption('rate limit in requests per second', (input, flag) =>
    parseInteger(flag, input, 1, TOKEN_RATE_MAX),
  ),
  'rate-bytes': limitOption('rate limit in bytes written per second, such as 5MB', parseSize),
  'max-keys': limitOption('quota on the number of keys', (input, flag) =>
    parseInteger(flag, input, 1, NUMBER_MAX),
  ),
  'max-bytes': limitOption('quota on the size of keys and values, such as 1GB', parseSize),
};

export const AUTH_COMMANDS: CommandRows = {
  'auth enable': command({
    summary: 'enable authentication and print an admin token',
    globalOptions: CONNECTION_OPTIONS,
    epilogue:
      'Fails if a member accepts connections without TLS or does not respond, unless it is on a loopback ' +
      'address. If the token admin exists already, its secret is replaced.',
    run: async (context) => {
      await issueToken(context, 'admin', (id) => ({ enable: { name: 'admin', id } }));
      context.out.hint(
        'kvctl: authentication is enabled. Save this token: it has all permissions, and is not shown again',
      );
    },
  }),

  'auth disable': command({
    summary: 'disable authentication; tokens are kept',
    globalOptions: CONNECTION_OPTIONS,
    run: async (context) => {
      await changeAuth(context, { disable: true });
      await context.out.result(
        { enabled: false },
        'authentication is disabled: every client that the replicas admit has full access',
      );
    },
  }),

  'auth recover': command({
    summary: "reset the admin token through a replica's data directory",
    globalOptions: ['timeout'],
    options: { data: text('the data directory of a replica that runs on this machine') },
    run: async (context, { data }) => {
      const token = newToken();
      await recoverAdmin(data, tokenIdOf(token), context.args.timeout ?? RECOVER_TIMEOUT_MS);
      await context.out.result({ name: 'admin', token }, token);
    },
  }),

  'auth status': command({
    summary: "show whether authentication is enabled, and the token's name",
    globalOptions: CONNECTION_OPTIONS,
    run: async (context) => {
      const status = await fetchAuthStatus(context);
      const identity =
        typeof status['name'] === 'string'
          ? `, and this token is ${status['name']}${limitsText(status)}`
          : '';
      await context.out.result(
        status,
        `authentication is ${status['enabled'] === true ? 'enabled' : 'disabled'}${identity}`,
      );
    },
  }),

  'token create <name>': command({
    summary: 'create a token and print it once',
    globalOptions: CONNECTION_OPTIONS,
    options: tokenOptions,
    run: async (context, args) => {
      const createFields = { ...permissionFieldsOf(args), ...nameAndLimitFieldsOf(args) };
      await issueToken(context, args.name, (id) => ({ create: { ...createFields, id } }));
    },
  }),

  'token update <name>': command({
    summary: "replace a token's permissions, or change its limits; the secret is kept",
    globalOptions: CONNECTION_OPTIONS,
    options: tokenOptions,
    epilogue:
      'An update that gives only limits leaves the permissions and the other limits unchanged. The token ' +
      'keeps its locks, leases and sessions. A watch ends if the token loses the permission to read its ' +
      "keys. --ttl is checked against the cluster's time.",
    // The token keeps its expiry and each limit unless the command line gives a new one. Its permissions are replaced,
    // except when the command line has a rate limit or quota and no permission option.
    run: async (context, args) => {
      const limits = nameAndLimitFieldsOf(args);
      const { rate, rateBytes, maxKeys, maxBytes } = args;
      const keepsPermissions =
        !hasPermissions(args) && (rate ?? rateBytes ?? maxKeys ?? maxBytes) !== undefined;
      await changeAuth(context, {
        update: { ...(!keepsPermissions && permissionFieldsOf(args)), ...limits },
      });
      const summary = keepsPermissions ? 'new limits; its permissions are unchanged' : 'new permissions';
      await context.out.result({ name: args.name, updated: true }, `${args.name} has ${summary}`);
    },
  }),

  'token list': command({
    summary: 'list the tokens, without their secrets',
    globalOptions: CONNECTION_OPTIONS,
    run: async (context) => {
      // `true` also requests the list of tokens.
      for (const token of objectsIn((await fetchAuthStatus(context, true)).tokens))
        await context.out.result(token, tokenText(token));
    },
  }),

  'token rotate <name>': command({
    summary: "replace a token's secret and print it once",
    globalOptions: CONNECTION_OPTIONS,
    options: { name },
    epilogue:
      'The token keeps its locks, leases and sessions. kvctl rereads its --token-file, so a ' +
      'long-running command follows a rotation. It waits a minute for the new secret, or as long as its ' +
      '--timeout, and then exits with KVD_UNAUTHENTICATED. The archiver waits without a limit.',
    run: (context, { name }) => issueToken(context, name, (id) => ({ rotate: { name, id } })),
  }),

  'token revoke <name>': command({
    summary: 'revoke a token immediately on all replicas',
    globalOptions: CONNECTION_OPTIONS,
    options: { name },
    epilogue:
      'A replica that is cut off from the cluster keeps serving stale reads under the permissions that it ' +
      'last knew. A new token with the same name does not inherit the locks, leases and sessions of the ' +
      'revoked one.',
    run: async (context, { name }) => {
      await changeAuth(context, { revoke: name });
      await context.out.result({ name, revoked: true }, `revoked ${name}`);
    },
  }),
};

/**
 * Converts the permission options to fields of a /v1/auth request. Read, write and erase prefixes have their own fields. Each
 * write-only prefix is sent as the equivalent key range.
 */
function permissionFieldsOf(args: Args<typeof tokenOptions>): JsonFields {
  const { range, role, admin, allKeys } = args;
  for (const access of allKeys)
    if (!ACCESSES.includes(access))
      throw usage(`--all-keys ${access}: expected read, write, write-only or erase`);
  const prefixesFor = (access: string, given: readonly string[]): readonly string[] => {
    if (given.includes('')) throw usage(emptyArgumentMessage(`--${access}: the prefix is empty`, access));
    return given;
  };
  const ranges: object[] = prefixesFor('write-only', args.writeOnly).map((from) => ({
    access: 'write-only',
    from,
    toBase64: Buffer.from(prefixEnd(Buffer.from(from))).toString('base64'),
  }));
  for (let at = 0; at < range.length; at += 3) {
    const [access = '', from = '', to = ''] = range.slice(at, at + 3);
    if (!ACCESSES.includes(access))
      throw usage(
        `--range ${access}: expected read, write, write-only or erase, followed by the first key and the end of the range`,
      );
    if (from === '' && to === '') throw usage(emptyArgumentMessage('--range: both ends are empty', access));
    ranges.push({ access, from, to });
  }
  if (!hasPermissions(args))
    throw usage('a token needs --read, --write, --role or --admin, or it has no permissions');
  const erase = prefixesFor('erase', erasablePrefixesOf(args));
  return {
    admin,
    read: prefixesFor('read', args.read),
    write: prefixesFor('write', args.write),
    ...(erase.length > 0 && { erase }),
    ...(ranges.length > 0 && { ranges }),
    ...(allKeys.length > 0 && { allKeys }),
    ...(role.length > 0 && { roles: role }),
  };
}

/** An empty argument is usually a variable that is not set. */
function emptyArgumentMessage(problem: string, access: string): string {
  return `${problem}, which covers every key; if you mean that, use --all-keys ${access}`;
}

function hasPermissions(args: Args<typeof tokenOptions>): boolean {
  const lists = [
    args.read,
    args.write,
    args.writeOnly,
    erasablePrefixesOf(args),
    args.allKeys,
    args.range,
    args.role,
  ];
  return args.admin || lists.flat().length > 0;
}

function erasablePrefixesOf({
  erase,
  eraseQueue,
  eraseJournal,
}: Args<typeof tokenOptions>): readonly string[] {
  return [...erase, ...eraseQueue.map(queuePrefix), ...eraseJournal.map(journalPrefix)];
}

/** The name and limits of the token, in the format of /v1/auth. `ends` is its expiry time. */
function nameAndLimitFieldsOf({
  name,
  ttl,
  rate,
  rateBytes,
  maxKeys,
  maxBytes,
}: Args<typeof tokenOptions>): JsonFields {
  if (ttl !== undefined && parseDurationMs(ttl) === 0)
    throw usage(`--ttl: expected a duration such as 90d, 12h, 30m or 60s, got '${ttl}'`);
  return { name, ends: ttl && Date.now() + parseDurationMs(ttl), rate, rateBytes, maxKeys, maxBytes };
}

/**
 * Generates a token and prints it only after the cluster has stored it. `buildRequest` builds the /v1/auth request from
 * the new token's id.
 */
async function issueToken(
  context: Context,
  name: string,
  buildRequest: (id: string) => unknown,
): Promise<void> {
  const token = newToken();
  try {
    await changeAuth(context, buildRequest(tokenIdOf(token)));
  } catch (error) {
    // The cluster may have stored the token although the response was lost, and this process has the only copy of the
    // secret. So try to authenticate with the new token, and print it if the cluster recognizes it.
    const status = await fetchAuthStatus(context, false, token).catch(() => null);
    if (status?.['name'] !== name) throw error;
  }
  await context.out.result({ name, token }, token);
}

/**
 * Formats one line of `token list`. `grants` are permissions on prefixes, `ranges` are permissions on key ranges,
 * `ends` is the expiry time, and `held` counts the token's sessions, leases and idempotency keys.
 */
function tokenText(token: JsonFields): string {
  const { name, admin, grants, ranges, roles, password, ends, held } = token;
  // In kvd's JSON, bytes that are not UTF-8 are in a field with the suffix Base64, such as `prefixBase64`.
  const quotedField = (fields: JsonFields, field: string): string =>
    JSON.stringify(fields[field] ?? fields[`${field}Base64`]);
  const rangeText = (range: JsonFields): string => {
    const from = quotedField(range, 'from');
    if (range['access'] === 'erase' && isPrefixRange(range)) return from;
    return range['to'] === '' ? `from ${from} on` : `${from} to ${quotedField(range, 'to')}`;
  };
  const permissions = [
    ...(admin === true ? ['admin'] : []),
    ...objectsIn(grants).map((grant) => `${String(grant['access'])} ${quotedField(grant, 'prefix')}`),
    ...objectsIn(ranges).map((range) => `${String(range['access'])} ${rangeText(range)}`),
  ];
  const rolesText = Array.isArray(roles) ? `  roles ${roles.join(', ')}` : '';
  const expiry = typeof ends === 'string' ? `  until ${ends}` : '';
  return `${String(name)}  ${permissions.join(', ')}${rolesText}${password === true ? '  password' : ''}${expiry}${limitsText(token)}${resourceCountsText(held)}`;
}

function isPrefixRange(range: JsonFields): boolean {
  const fields = new JsonObject(range, 'range');
  return Buffer.compare(prefixEnd(fields.bytes('from')), fields.bytes('to')) === 0;
}

/** Formats the token's usage against its limits. Empty if it has neither keys nor limits. */
function limitsText(token: JsonFields): string {
  const { rate, rateBytes, maxKeys, maxBytes } = token as Readonly<Record<string, number | undefined>>;
  const { keys = 0, bytes = 0 } = (token['used'] ?? {}) as Partial<TokenStorageUsage>;
  const parts = [
    (keys > 0 || maxKeys) && `keys ${keys}${maxKeys ? ` of ${maxKeys}` : ''}`,
    (keys > 0 || maxBytes) && `size ${sizeText(bytes)}${maxBytes ? ` of ${sizeText(maxBytes)}` : ''}`,
    rate && `at most ${rate} requests per second`,
    rateBytes && `at most ${sizeText(rateBytes)} per second`,
  ].filter(Boolean);
  return parts.length === 0 ? '' : `  ${parts.join(', ')}`;
}

/**
 * Formats how many client sessions, leases and HTTP idempotency keys the token has. The cluster limits these for all
 * tokens together. Empty if the token has none, or if the replica is too old to report them.
 */
function resourceCountsText(resourceCounts: unknown): string {
  const {
    sessions = 0,
    leases = 0,
    idempotencyKeys = 0,
  } = (resourceCounts ?? {}) as Readonly<Record<string, number>>;
  const counts = { sessions, leases, 'Idempotency-Keys': idempotencyKeys };
  const parts = Object.entries(counts).flatMap(([what, count]) => (count > 0 ? [`${count} ${what}`] : []));
  return parts.length === 0 ? '' : `  holds ${parts.join(', ')}`;
}
