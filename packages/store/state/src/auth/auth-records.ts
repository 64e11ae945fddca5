/**
 * The on-disk records of the auth table. That table (auth-table.ts) holds tokens, which are kvd's user accounts, and
 * their roles. A token's record is stored under the token's name. Every other record uses a name that no token can
 * have: the empty string, or one that starts with a control character.
 *
 * The strings that are passed to the codecs label the fields in decoding errors. "Rights" is the older word for
 * permissions.
 */
import {
  bin,
  bool,
  type ClusterMs,
  LOGIN_KEY_BYTES,
  LOGIN_KEYS_MAX,
  extendedPermissionsCodec,
  type ExtendedPermissions,
  NO_EXTENDED_PERMISSIONS,
  NO_QUOTA,
  optional,
  password,
  type Password,
  type Quota,
  quotaCodec,
  record,
  type Token,
  tokenFields,
  uint,
} from '@kvd/store-protocol';
import { extendedRecord } from '@kvd/storage';

/**
 * A token as stored in the state. The three numbers are 0 in tokens created before the cluster reached
 * capability `token-identity`.
 */
export interface StoredToken extends Token {
  /** A number assigned to each new token. It is preserved when the token's secret or permissions change. */
  readonly identity: number;
  /**
   * The expiry time in cluster time, a clock in the log that only the leader advances. If 0, the wall-clock expiry time
   * `rights.endsMs` applies.
   */
  readonly endsAtMs: ClusterMs;
  /**
   * When an earlier token of this name was revoked, or 0. A TLS client certificate authenticates as the token that it
   * names, but not if the certificate became valid before this time.
   */
  readonly certificatesFromMs: number;
  /** Its roles, and its permissions on key ranges. */
  readonly more: ExtendedPermissions;
  readonly password: Password | null;
  readonly quota: Quota;
}

export const SETTINGS = record<{ enabled: boolean }>('settings of rights', { enabled: bool('enabled') });
/** The settings are stored under the empty token name. The record exists only while authentication is enabled. */
export const SETTINGS_KEY = '';
/** The key prefix for revoked names. Names cannot contain control characters. */
export const REVOKED_PREFIX = '\x01';
/** The key prefix for roles. */
export const ROLE_PREFIX = '\x02';
/** The keys of two single records, LOGIN_KEYS_RECORD and CHANGE_COUNT. */
export const LOGIN_KEYS_KEY = '\x03';
export const CHANGE_COUNT_KEY = '\x04';
/** The key prefix for quota accounts, which count the keys and bytes that a token stores (quota-accounts.ts). */
export const ACCOUNT_PREFIX = '\x05';
/** The number of changes to tokens, roles and settings (`AuthTable.changeCount`). */
export const CHANGE_COUNT = uint('changes of rights');
/** The public keys with which replicas sign password logins, concatenated, newest last. */
export const LOGIN_KEYS_RECORD = record<{ keys: Uint8Array }>('login keys', {
  keys: bin('login keys', LOGIN_KEYS_MAX * LOGIN_KEY_BYTES),
});
/**
 * When a name's token was revoked. A certificate from before that time does not authenticate as a later token of the
 * same name.
 */
export interface Revocation {
  /** A number derived from the slot and the index in its batch, which orders the revocations. */
  readonly position: number;
  readonly wallMs: number;
}

export const REVOCATION = record<Revocation>('revoked name', {
  position: uint('position'),
  wallMs: uint('time'),
});

/** The values of the appended fields for a record that lacks them. */
export const SHORT_TOKEN_RECORD_DEFAULTS = {
  identity: 0,
  endsAtMs: 0,
  certificatesFromMs: 0,
  more: NO_EXTENDED_PERMISSIONS,
  password: null,
  quota: NO_QUOTA,
} as const;

// Later cluster versions appended two groups of fields to a token's record: first the identity fields, then the quota.
// Trailing groups are omitted while they hold only defaults, so that earlier releases can read the record.
type IdentityFields = Omit<StoredToken, keyof Token | 'quota'>;
type QuotaFields = Pick<StoredToken, 'quota'>;

const identityFields = {
  identity: uint('identity'),
  endsAtMs: uint('end on the cluster clock'),
  certificatesFromMs: uint('first certificate'),
  more: extendedPermissionsCodec,
  password: optional(password),
};

function hasDefaultIdentityFields(token: IdentityFields): boolean {
  const { identity, endsAtMs, certificatesFromMs, more } = token;
  const areNumbersZero = identity + endsAtMs + certificatesFromMs === 0;
  return areNumbersZero && more.ranges.length === 0 && more.roles.length === 0 && token.password === null;
}

function hasNoQuota({ quota }: QuotaFields): boolean {
  return quota.maxKeys + quota.maxBytes + quota.rateBytes === 0;
}

/** A token's record: its original fields, followed by the two appended groups. */
export const TOKEN = extendedRecord<Token, IdentityFields, QuotaFields>(
  'token',
  tokenFields,
  identityFields,
  () => SHORT_TOKEN_RECORD_DEFAULTS,
  hasDefaultIdentityFields,
  { added: { quota: quotaCodec }, defaults: () => ({ quota: NO_QUOTA }), omitsFields: hasNoQuota },
);
