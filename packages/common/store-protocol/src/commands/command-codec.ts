/**
 * The binary encoding of commands. A client encodes a command once; the same bytes go to the log, to the other replicas
 * and to the state machine. This is therefore also an on-disk format, and type numbers never change. An invalid command
 * is rejected with KVD_BAD_REQUEST, or with KVD_TOO_LARGE if a length exceeds its limit. Validation does not depend on
 * any state.
 *
 * Errors raised here while a command is decoded can become its result, which is replicated state. All releases must
 * agree on those messages byte for byte, including the field names in them, so they must not be reworded.
 *
 * A command is a MessagePack array: its type number, then its fields. When a command gains a field, the new form gets a
 * new number, so one name may have several numbers. Encoding picks the oldest form that can express the command, so
 * that clusters of older versions still accept it. commands.ts explains each command. Four of them wrap another
 * command: `keyed` adds an idempotency key, `noted` an author and a reason, `asked` the token that submitted it, and
 * `guarded` preconditions.
 *
 * A token is kvd's equivalent of an etcd user. A command's `origin` is the client's session and a sequence number,
 * which identify a retry. The cluster version is the feature level that all members support.
 */
import {
  bin,
  bool,
  codec,
  type Codec,
  type Fields,
  IDEMPOTENCY_KEY_BYTES_MAX,
  identifier,
  KvdError,
  list,
  MsgpackReader,
  MsgpackWriter,
  optional,
  record,
  REQUEST_BYTES_MAX,
  typed,
  uint,
  VALUE_BYTES_MAX,
} from '@kvd/protocol';
import { erasureIdCodec, erasureTargetCodec } from '../erasure/erasure-codec.js';
import {
  EXPIRE_KEYS_MAX,
  EXPIRE_LEASES_MAX,
  KEY_BYTES_MAX,
  LOGIN_KEY_BYTES,
  PRINCIPAL_BYTES_MAX,
  QUEUE_TIMERS_PER_COMMAND_MAX,
  REASON_BYTES_MAX,
  STORED_RESPONSE_BYTES_MAX,
} from '../limits.js';
import {
  checkIdempotencyKey,
  checkRemainingTtl,
  checkOrigin,
  checkSize,
  checkText,
  checkTtl,
  GUARDABLE_TYPES,
  keyCodec,
  readIdempotencyKey,
  readKey,
  readOrigin,
  boundedBytes,
  valueCodec,
  writeOrigin,
} from './command-fields.js';
import type { Command, GuardableCommand, Origin, ScheduleTime, TxnCommand } from './commands.js';
import { leaseIdCodec } from './lease-id.js';
import { jobId } from '../operations/enqueue.js';
import { journalName, nameCodec } from '../journal/journals.js';
import { versionOf } from '../capabilities.js';
import { type QuotaUpdate, quotaUpdateCodec, UNCHANGED_QUOTA } from '../auth/quotas.js';
import { NO_TOKEN, type TokenId } from '../auth/tokens.js';
import {
  checkTokenName,
  limitsUpdate,
  extendedPermissionsCodec,
  grantsErase,
  permissionsWithoutEraseCodec,
  type ExtendedPermissions,
  NO_EXTENDED_PERMISSIONS,
  password,
  rangeGrant,
  permissionsUpdateCodec,
  tokenName,
  tokenPermissionsCodec,
} from '../auth/token-records.js';
import { checkTxn, clusterVersionOfTxn, txnBytesHint, txnFields } from './txn-codec.js';

/** The size of the headers and numbers of the longest command. */
const OVERHEAD_BYTES = 64;

/** The maximum number of bytes that a `keyed` or `noted` wrapper adds to its inner command. */
const WRAPPER_BYTES_MAX =
  Math.max(IDEMPOTENCY_KEY_BYTES_MAX, PRINCIPAL_BYTES_MAX + REASON_BYTES_MAX) + OVERHEAD_BYTES;

export interface CommandType {
  readonly name: Command['type'];
  /**
   * How duplicates of the command are handled. 'safe': it is idempotent. 'session': its `origin` (client session and
   * sequence number) identifies a retry. 'inner': it depends on the inner command.
   */
  readonly deduplication: 'safe' | 'session' | 'inner';
  /** The cluster version that this command requires (cluster-version.ts). */
  readonly clusterVersion: number;
  readonly fields: Codec<Command>;
}

type CommandOf<Type> = Extract<Command, { readonly type: Type }>;

/** Defines a command type: an entry of TYPES. `table` is a codec for each field, or one codec for all of them. */
function defineType<Type extends Command['type']>(
  name: Type,
  deduplication: CommandType['deduplication'],
  table: Fields<Omit<CommandOf<Type>, 'type'>> | Codec<CommandOf<Type>>,
  clusterVersion = 0,
): CommandType {
  return { name, deduplication, clusterVersion, fields: typed<Command>(name, table) };
}

// The last argument of `codec()`, here and below, is its width: the number of MessagePack values that it writes.
// Strings such as 'session' name the field in decoding errors.
const origin: Codec<Origin> = codec(writeOrigin, readOrigin, 3);
const session = uint('session');
const lease = uint('lease');
/** The author of a change, as recorded in the history. */
const principal = boundedText('principal', PRINCIPAL_BYTES_MAX);
const idempotencyKey: Codec<Uint8Array> = codec((out, bytes) => {
  checkIdempotencyKey(bytes.length);
  out.bin(bytes);
}, readIdempotencyKey);
const token = identifier('token id');
const ttlMs: Codec<number> = codec(
  (out, ms) => {
    checkTtl(ms);
    out.uint(ms);
  },
  (reader) => {
    const ms = reader.readUint('time to live');
    checkTtl(ms);
    return ms;
  },
);

/** A handwritten codec, for speed: every put is decoded by all replicas. */
const put: Codec<CommandOf<'put'>> = codec(
  (out, command) => {
    writeOrigin(out, command.origin);
    keyCodec.write(out, command.key);
    valueCodec.write(out, command.value);
  },
  (reader) => ({
    type: 'put',
    origin: readOrigin(reader),
    key: readKey(reader),
    value: reader.readBin('value', VALUE_BYTES_MAX),
  }),
  5,
);

/** A lease grant with a client-chosen id. `leftMs`, the remaining TTL, is written as 0 when it is absent. */
const leaseGrantWithId: Codec<CommandOf<'lease-grant'>> = codec(
  (out, { origin: commandOrigin, ttlMs: ms, id = 0n, leftMs = 0 }) => {
    writeOrigin(out, commandOrigin);
    ttlMs.write(out, ms);
    leaseIdCodec.write(out, id);
    checkRemainingTtl(leftMs, ms);
    out.uint(leftMs);
  },
  (reader) => {
    const granted = { origin: readOrigin(reader), ttlMs: ttlMs.read(reader), id: leaseIdCodec.read(reader) };
    const leftMs = reader.readUint('time left');
    checkRemainingTtl(leftMs, granted.ttlMs);
    return { type: 'lease-grant', ...granted, ...(leftMs > 0 && { leftMs }) };
  },
  6,
);

/** Absent permissions are encoded as empty. */
const permissionsWithErase: Codec<ExtendedPermissions> = {
  ...extendedPermissionsCodec,
  write: (out, value: ExtendedPermissions | undefined) => {
    const permissions = value ?? NO_EXTENDED_PERMISSIONS;
    for (const role of permissions.roles) checkTokenName(role);
    extendedPermissionsCodec.write(out, permissions);
  },
};
/**
 * The forms older than capability `erasure` must not carry a permission to erase, which older replicas could not apply.
 */
const extendedPermissions: Codec<ExtendedPermissions> = {
  ...permissionsWithErase,
  read: (reader) => permissionsWithoutEraseCodec.read(reader),
};
/** An absent update is encoded as one that changes nothing. */
const optionalQuota: Codec<QuotaUpdate> = {
  ...quotaUpdateCodec,
  write: (out, quota: QuotaUpdate | undefined) => quotaUpdateCodec.write(out, quota ?? UNCHANGED_QUOTA),
};
const optionalPassword = optional(password);
/** `token` is the hash of the secret. `rights` holds prefix permissions and limits; `more`, ranges and roles. */
const tokenCreateWithRolesFields: Fields<Omit<CommandOf<'token-create'>, 'type' | 'quota'>> = {
  origin,
  name: tokenName,
  token,
  rights: tokenPermissionsCodec,
  more: extendedPermissions,
  password: { ...optionalPassword, write: (out, stored = null) => optionalPassword.write(out, stored) },
};
const tokenUpdateWithRolesFields = {
  origin,
  name: tokenName,
  rights: permissionsUpdateCodec,
  more: extendedPermissions,
};

/**
 * Asks whether the write with this session and sequence number was applied. `lowestUnanswered: 1` is a placeholder, so
 * that `checkOrigin()` can validate the two fields.
 */
const outcome: Codec<CommandOf<'outcome'>> = codec(
  (out, query) => {
    checkOrigin({ ...query, lowestUnanswered: 1 });
    out.uint(query.session);
    out.uint(query.sequence);
  },
  (reader) => {
    const query = { session: reader.readUint('session'), sequence: reader.readUint('sequence') };
    checkOrigin({ ...query, lowestUnanswered: 1 });
    return { type: 'outcome', ...query };
  },
  2,
);

/**
 * Every command type, indexed by its type number. The numbers are stored in the logs of running clusters: add new types
 * only at the end. 0 is unused. The arguments of `defineType()` are the name, the deduplication, the fields, and the
 * required cluster version.
 */
const TYPES: readonly (CommandType | undefined)[] = [
  undefined,
  defineType('open-session', 'safe', {}),
  defineType('keep-alive', 'safe', { session }),
  defineType('close-session', 'safe', { session }),
  defineType('put', 'session', put),
  defineType('delete', 'session', { origin, key: keyCodec }),
  defineType('delete-range', 'session', {
    origin,
    from: boundedBytes('from', KEY_BYTES_MAX),
    to: boundedBytes('to', KEY_BYTES_MAX),
  }),
  defineType('keyed', 'safe', { idempotencyKey, command: innerCommandExcept('keyed', 'asked') }),
  defineType('open-session', 'safe', { principal }),
  defineType('noted', 'inner', {
    principal,
    reason: boundedText('reason', REASON_BYTES_MAX),
    command: innerCommandExcept('noted', 'keyed', 'asked'),
  }),
  // The argument of `txnCodec()` is the cluster version whose transaction features this form can encode.
  defineType('txn', 'session', txnCodec(0)),
  defineType('lease-grant', 'session', { origin, ttlMs }),
  defineType('lease-revoke', 'session', { origin, lease }),
  defineType('lease-keep-alive', 'safe', { lease }),
  defineType('expire-leases', 'safe', { leases: list('leases', EXPIRE_LEASES_MAX, lease) }),
  defineType('compact', 'safe', { revision: uint('revision') }),
  defineType('set-retention', 'session', {
    origin,
    keepRevisions: uint('revisions to keep'),
    keepMs: uint('ms to keep'),
  }),
  defineType('outcome', 'safe', outcome),
  defineType('keyed-outcome', 'safe', { idempotencyKey }),
  defineType('txn', 'session', txnCodec(1), 1),
  defineType('asked', 'inner', { token, command: commandInsideTokenWrapper() }, versionOf('tokens')),
  defineType(
    'token-create',
    'session',
    { origin, name: tokenName, token, rights: tokenPermissionsCodec },
    versionOf('tokens'),
  ),
  defineType('token-rotate', 'session', { origin, name: tokenName, token }, versionOf('tokens')),
  defineType('token-revoke', 'session', { origin, name: tokenName }, versionOf('tokens')),
  defineType('auth-enable', 'session', { origin, name: tokenName, token }, versionOf('tokens')),
  defineType('auth-disable', 'session', { origin }, versionOf('tokens')),
  defineType('txn', 'session', txnCodec(versionOf('ranges')), versionOf('ranges')),
  defineType('lease-grant', 'session', leaseGrantWithId, versionOf('client-lease-ids')),
  defineType('txn', 'session', txnCodec(versionOf('many-ranges')), versionOf('many-ranges')),
  defineType(
    'token-update',
    'session',
    { origin, name: tokenName, rights: permissionsUpdateCodec },
    versionOf('token-identity'),
  ),
  defineType(
    'keep-journal',
    'session',
    { origin, journal: journalName, keepEntries: uint('entries to keep'), keepMs: uint('ms to keep') },
    versionOf('journals'),
  ),
  defineType('token-create', 'session', tokenCreateWithRolesFields, versionOf('roles')),
  defineType('token-update', 'session', tokenUpdateWithRolesFields, versionOf('roles')),
  defineType('token-password', 'session', { origin, name: tokenName, password }, versionOf('roles')),
  // Here and in `role-grant`, `given` is true for a grant and false for a revocation.
  defineType(
    'token-role',
    'session',
    { origin, name: tokenName, role: tokenName, given: bool('given') },
    versionOf('roles'),
  ),
  defineType('role-create', 'session', { origin, role: tokenName }, versionOf('roles')),
  defineType('role-delete', 'session', { origin, role: tokenName }, versionOf('roles')),
  defineType(
    'role-grant',
    'session',
    { origin, role: tokenName, grant: rangeGrant, given: bool('given') },
    versionOf('roles'),
  ),
  defineType('auth-resume', 'session', { origin }, versionOf('roles')),
  defineType('login-key', 'session', { origin, key: bin('login key', LOGIN_KEY_BYTES) }, versionOf('roles')),
  defineType('txn', 'session', txnCodec(versionOf('jobs')), versionOf('jobs')),
  // Runs the timers of job queues.
  defineType(
    'tend-queues',
    'safe',
    {
      queues: list('queues', QUEUE_TIMERS_PER_COMMAND_MAX, nameCodec('queue')),
      times: list(
        'times',
        QUEUE_TIMERS_PER_COMMAND_MAX,
        record<ScheduleTime>('time of a schedule', {
          queue: nameCodec('queue'),
          id: jobId,
          atMs: uint('time'),
          nextMs: uint('next time'),
        }),
      ),
    },
    versionOf('jobs'),
  ),
  // Compacts the history of the system keyspace, the keys below `kvd/`.
  defineType('compact-programs', 'safe', { revision: uint('revision') }, versionOf('system-history')),
  defineType(
    'token-create',
    'session',
    { ...tokenCreateWithRolesFields, quota: quotaUpdateCodec },
    versionOf('quotas'),
  ),
  defineType(
    'token-update',
    'session',
    { ...tokenUpdateWithRolesFields, quota: quotaUpdateCodec },
    versionOf('quotas'),
  ),
  defineType(
    'token-limit',
    'session',
    { origin, name: tokenName, limits: limitsUpdate, quota: quotaUpdateCodec },
    versionOf('quotas'),
  ),
  defineType(
    'guarded',
    'session',
    {
      origin,
      historyFrom: uint('revision'),
      authRevision: uint('auth revision'),
      command: guardableCommandCodec(),
    },
    versionOf('guards'),
  ),
  defineType('erase', 'session', { origin, target: erasureTargetCodec }, versionOf('erasure')),
  defineType('complete-erasures', 'safe', { through: erasureIdCodec }, versionOf('erasure')),
  defineType('txn', 'session', txnCodec(versionOf('expiring-keys')), versionOf('expiring-keys')),
  defineType(
    'expire-keys',
    'safe',
    { keys: list('keys', EXPIRE_KEYS_MAX, keyCodec) },
    versionOf('expiring-keys'),
  ),
  defineType(
    'token-create',
    'session',
    { ...tokenCreateWithRolesFields, more: permissionsWithErase, quota: optionalQuota },
    versionOf('erasure'),
  ),
  defineType(
    'token-update',
    'session',
    { ...tokenUpdateWithRolesFields, more: permissionsWithErase, quota: optionalQuota },
    versionOf('erasure'),
  ),
  defineType('txn', 'session', txnCodec(versionOf('erasure-guards')), versionOf('erasure-guards')),
  defineType('forget-erasures', 'session', { origin, through: erasureIdCodec }, versionOf('erasure-guards')),
  defineType('rewind-expiry-clock', 'safe', { fromMs: uint('time') }, versionOf('expiry-clock-rewind')),
  defineType('txn', 'session', txnCodec(versionOf('conditional-append')), versionOf('conditional-append')),
  defineType(
    'keyed',
    'safe',
    {
      idempotencyKey,
      command: innerCommandExcept('keyed', 'asked'),
      fingerprint: boundedBytes('fingerprint', 32),
    },
    versionOf('keyed-requests'),
  ),
  defineType(
    'store-response',
    'safe',
    { text: optional(boundedText('response', STORED_RESPONSE_BYTES_MAX)) },
    versionOf('keyed-requests'),
  ),
  defineType('txn', 'session', txnCodec(versionOf('final-cancellation')), versionOf('final-cancellation')),
  defineType('txn', 'session', txnCodec(versionOf('clean-cancellation')), versionOf('clean-cancellation')),
  defineType('txn', 'session', txnCodec(versionOf('due-compensations')), versionOf('due-compensations')),
  defineType(
    'erase',
    'session',
    { origin, target: erasureTargetCodec, force: bool('force') },
    versionOf('due-compensations'),
  ),
];
/** The type number of the newest, most expressive form of a command. */
const newestTypeNumber = (name: Command['type']): number =>
  TYPES.findLastIndex((each) => each?.name === name);
const OPEN_SESSION_WITH_PRINCIPAL = newestTypeNumber('open-session');
const LEASE_GRANT_WITH_ID = newestTypeNumber('lease-grant');
/** The type number of the newest form that was introduced with a cluster version. */
const typeNumberAt = (name: Command['type'], clusterVersion: number): number =>
  TYPES.findLastIndex((each) => each?.name === name && each.clusterVersion === clusterVersion);
const TOKEN_WRAPPER_TYPE = newestTypeNumber('asked');
/** The type numbers of transactions: one for each cluster version that extended them. */
const TXN_NUMBERS = [...TYPES.keys()].filter((number) => TYPES[number]?.name === 'txn');
/** The lowest type number of each name. The list is reversed because a Map keeps the last entry for a key. */
const OLDEST_TYPE_NUMBERS = new Map(TYPES.map((each, number) => [each?.name, number] as const).reverse());
/** The most elements that a command's array can have: the type number and the fields. */
const ARRAY_LENGTH_MAX = 1 + Math.max(...TYPES.map((each) => each?.fields.width ?? 0));

const writer = new MsgpackWriter();

/**
 * Encodes a command, in at most REQUEST_BYTES_MAX bytes.
 * @throws KvdError KVD_BAD_REQUEST, KVD_TOO_LARGE: decodeCommand would reject it
 */
export function encodeCommand(command: Command): Uint8Array {
  const number = typeNumberOf(command);
  writer.begin(payloadBytes(command) + OVERHEAD_BYTES);
  writeCommand(writer, number, command);
  checkLength(writer.length);
  return writer.finish();
}

function writeCommand(out: MsgpackWriter, number: number, command: Command): void {
  const { fields } = TYPES[number] as CommandType;
  out.array(1 + fields.width);
  out.uint(number);
  fields.write(out, command);
}

/**
 * Decodes a command. Keys and values are views on `bytes`. A command inside a keyed or noted one is checked,
 * too.
 * @throws KvdError KVD_BAD_REQUEST, KVD_TOO_LARGE
 */
export function decodeCommand(bytes: Uint8Array): Command {
  return decodeFor('request', bytes);
}

/**
 * As decodeCommand, for a command in the log. It skips checks that depend on the runtime's Unicode version, so that all
 * replicas get the same result.
 */
export function decodeLoggedCommand(bytes: Uint8Array): Command {
  return decodeFor('log', bytes);
}

function decodeFor(purpose: 'request' | 'log', bytes: Uint8Array): Command {
  checkLength(bytes.length);
  const reader = new MsgpackReader(bytes, purpose);
  const command = readType(reader).fields.read(reader);
  reader.end('command');
  return command;
}

/** An encoded command, and the token that submitted it. */
interface CommandWithToken {
  readonly token: TokenId;
  readonly command: Uint8Array;
}

/**
 * Strips the token from a command that is wrapped in an `asked` command, and decodes nothing else. Any other bytes are
 * returned unchanged, without a token.
 */
export function splitToken(bytes: Uint8Array): CommandWithToken {
  // A quick test: byte 0 is the array header, and byte 1 the type number.
  if (bytes[1] === TOKEN_WRAPPER_TYPE) {
    const reader = new MsgpackReader(bytes, 'request');
    try {
      if (readType(reader).name === 'asked') return readCommandWithToken(reader);
    } catch (error) {
      if (!(error instanceof KvdError)) throw error;
    }
  }
  return { token: NO_TOKEN, command: bytes };
}

/** Reads what follows the type of an `asked` command. */
export function readCommandWithToken(reader: MsgpackReader): CommandWithToken {
  return { token: token.read(reader), command: readInner(reader, ['asked']) };
}

/** @throws KvdError KVD_TOO_LARGE: the command is too long */
export function checkLength(length: number): void {
  if (length <= REQUEST_BYTES_MAX) return;
  throw new KvdError('KVD_TOO_LARGE', `request: ${length} bytes, at most ${REQUEST_BYTES_MAX} allowed`);
}

/** Reads the head of a command, and checks the number of fields. */
export function readType(reader: MsgpackReader): CommandType {
  const length = reader.readArrayHeader(ARRAY_LENGTH_MAX, 'command');
  const number = reader.readUint('command type');
  const commandType = TYPES[number];
  if (commandType === undefined || 1 + commandType.fields.width !== length)
    return reader.refuse(`no command has type ${number} and ${length} fields`);
  return commandType;
}

/** The type with this number; undefined: there is none. */
export function typeOfNumber(number: number): CommandType | undefined {
  return TYPES[number];
}

/** The number of the oldest form that can express the command. */
function typeNumberOf(command: Command): number {
  if (command.type === 'open-session' && command.principal) return OPEN_SESSION_WITH_PRINCIPAL;
  if (command.type === 'keyed' && command.fingerprint)
    return typeNumberAt('keyed', versionOf('keyed-requests'));
  if (command.type === 'erase' && command.force !== undefined) return newestTypeNumber('erase');
  if (command.type === 'txn') return typeNumberOfTxn(command);
  if (command.type === 'lease-grant' && (command.id ?? command.leftMs) !== undefined)
    return LEASE_GRANT_WITH_ID;
  if (command.type === 'token-create' || command.type === 'token-update') {
    if (grantsErase(command.more)) return typeNumberAt(command.type, versionOf('erasure'));
    if (command.quota) return typeNumberAt(command.type, versionOf('quotas'));
    // Range permissions, roles (both in `more`) and passwords need the form of capability `roles`.
    if (command.more ?? (command.type === 'token-create' && command.password))
      return typeNumberAt(command.type, versionOf('roles'));
  }
  const number = OLDEST_TYPE_NUMBERS.get(command.type);
  if (number === undefined) throw new KvdError('KVD_BAD_REQUEST', `unknown command type '${command.type}'`);
  return number;
}

/** The lowest type number whose cluster version supports everything in the transaction. */
function typeNumberOfTxn(command: TxnCommand): number {
  const clusterVersion = clusterVersionOfTxn(command);
  const number = TXN_NUMBERS.find((each) => (TYPES[each]?.clusterVersion ?? 0) >= clusterVersion);
  if (number === undefined)
    throw new KvdError('KVD_INTERNAL', `no transaction encoding for cluster version ${clusterVersion}`);
  return number;
}

/** About how many bytes a command takes, without OVERHEAD_BYTES. Used only to size the buffer. */
function payloadBytes(command: Command): number {
  switch (command.type) {
    case 'put':
      return command.key.length + command.value.length;
    case 'keyed':
    case 'noted':
    case 'asked':
      return WRAPPER_BYTES_MAX + command.command.length;
    case 'txn':
      return txnBytesHint(command);
    case 'guarded':
      return OVERHEAD_BYTES + payloadBytes(command.command);
    default:
      return 0;
  }
}

function txnCodec(clusterVersion: number): Codec<TxnCommand> {
  const partsCodec = txnFields(clusterVersion);
  return codec(
    (out, command) => {
      checkTxn(command, clusterVersion);
      writeOrigin(out, command.origin);
      partsCodec.write(out, command);
    },
    (reader) => partsCodec.readInto(reader, { type: 'txn', origin: readOrigin(reader) }) as TxnCommand,
    // The origin takes three values.
    3 + partsCodec.width,
  );
}

function boundedText(what: string, bytesMax: number): Codec<string> {
  return codec(
    (out, text) => {
      checkText(what, text, bytesMax);
      out.str(text, bytesMax);
    },
    (reader) => reader.readStr(what, bytesMax),
  );
}

/**
 * A command nested in another. The types in `forbiddenTypes` are not allowed inside, which bounds the nesting depth.
 */
function innerCommandExcept(...forbiddenTypes: readonly Command['type'][]): Codec<Uint8Array> {
  return codec(
    (out, bytes) => {
      checkSize('request', bytes, REQUEST_BYTES_MAX - WRAPPER_BYTES_MAX);
      out.bin(bytes);
    },
    (reader) => {
      const bytes = readInner(reader, forbiddenTypes);
      // Decoded only to validate it.
      decodeFor(reader.purpose === 'log' ? 'log' : 'request', bytes);
      return bytes;
    },
  );
}

/**
 * The command inside a guarded command, as a nested array. It must not require a higher cluster version than the guard
 * does.
 */
function guardableCommandCodec(): Codec<GuardableCommand> {
  const check = ({ name, clusterVersion }: CommandType): void => {
    if (clusterVersion > versionOf('guards') || !GUARDABLE_TYPES.some((each) => each === name))
      throw new KvdError('KVD_BAD_REQUEST', `a ${name} command cannot be guarded`);
  };
  return codec(
    (out, command) => {
      const number = typeNumberOf(command);
      check(TYPES[number] as CommandType);
      writeCommand(out, number, command);
    },
    (reader) => {
      const commandType = readType(reader);
      check(commandType);
      return commandType.fields.read(reader) as GuardableCommand;
    },
  );
}

/**
 * The command inside an `asked` command. Encoding skips the size check of `innerCommandExcept()`, because a replica
 * wraps commands that a client has already sent, up to nearly the full request size.
 */
function commandInsideTokenWrapper(): Codec<Uint8Array> {
  return { ...innerCommandExcept('asked'), write: (out, bytes) => out.bin(bytes) };
}

/** Reads the bytes of a command inside another, and checks only its type. */
export function readInner(reader: MsgpackReader, forbiddenTypes: readonly Command['type'][]): Uint8Array {
  const bytes = reader.readBin('command', REQUEST_BYTES_MAX);
  const { name } = readType(new MsgpackReader(bytes, 'request'));
  if (forbiddenTypes.includes(name)) reader.refuse(`a ${name} command is never inside this one`);
  return bytes;
}
