/**
 * The login session of the web console: the auth token that this page uses, and what the token may read and write.
 * Views use this to decide what to show and offer.
 *
 * A token's permissions are `grants`, each for a key prefix, and `ranges`, each for an arbitrary key range. The access
 * `write` includes reading; `write-only` does not. A span (KeySpan) is a plain key range, `from` inclusive and `to`
 * exclusive; a KeyRange is a span with an access. spanOf(prefix) is the span of all keys with that prefix.
 */
import { computed, signal } from '@preact/signals';
import { type Bytes, readBytesField } from '../api/bytes.js';
import {
  author,
  callJson,
  hasNoQuorum,
  isApiError,
  reachability,
  errorMessageOf,
  token,
} from '../api/call.js';
import type { AuthInfo, RangeFields } from '../api/types.js';
import { discardAllDrafts } from '../data/drafts.js';
import { readStatus } from './endpoint-status.js';
import { failOverTo } from './failover.js';
import { setHistoryUser } from './route.js';
import { savedMembership } from './saved-membership.js';
import { isInSpan, type KeyRange, type KeySpan, spanOf, spansWithin } from './key-range.js';

/** `asking`: waiting for the replica's first response. `token-needed`: the login form is shown. `in`: logged in. */
export type LoginSession =
  | { readonly phase: 'asking' }
  /** The page is about to be loaded again. */
  | { readonly phase: 'leaving' }
  /** `loginError` is the reason why the last token was rejected; initially empty. */
  | { readonly phase: 'token-needed'; readonly loginError: string }
  /** `problem` is the error if the permissions could not be read, for example without a quorum; otherwise empty. */
  | { readonly phase: 'in'; readonly auth: AuthInfo; readonly problem: string };

const STATUS_TIMEOUT_MS = 1_000;
/** What fits into a header. Only the replica can tell whether such a text is a token. */
const TOKEN_PATTERN = /^[!-~]{1,4096}$/;

export const session = signal<LoginSession>({ phase: 'asking' });

/** The token's permissions, as reported by the replica. Undefined until the page is logged in. */
const permissions = computed(() => (session.value.phase === 'in' ? session.value.auth : undefined));

/** The name of the token in use. Undefined if authentication is disabled or the page is not logged in. */
export const tokenName = computed(() =>
  permissions.value?.enabled ? (permissions.value.name ?? '') : undefined,
);

/** Whether this page may see live replica activity, members and tokens. */
export const isAdmin = computed(
  () => permissions.value?.enabled === false || permissions.value?.admin === true,
);

/** The top-level prefixes of the Data view (the key browser): those that the token may read. `''` means all keys. */
export const readablePrefixes = computed<readonly Bytes[]>(() => {
  if (permissions.value === undefined || isAdmin.value) return [''];
  const grantedPrefixes = (permissions.value.grants ?? []).map((grant) => readBytesField(grant, 'prefix'));
  const outermostPrefixes = grantedPrefixes.filter(
    (prefix) => !grantedPrefixes.some((other) => other !== prefix && prefix.startsWith(other)),
  );
  return [...new Set(outermostPrefixes)].sort();
});

/** The token's permissions on ranges that are not prefixes. */
const rangePermissions = computed(() => decodeRanges(permissions.value?.ranges));

const writableSpans = computed<readonly KeySpan[]>(() => [
  ...(permissions.value?.grants ?? [])
    .filter(({ access }) => access === 'write')
    .map((grant) => spanOf(readBytesField(grant, 'prefix'))),
  ...rangePermissions.value.filter(({ access }) => access === 'write' || access === 'write-only'),
]);

export const readableRanges = computed(() =>
  rangePermissions.value.filter(({ access }) => access === 'read' || access === 'write'),
);

/** Decodes ranges from the JSON form in which the replica reports them. */
export function decodeRanges(fields: readonly RangeFields[] = []): readonly KeyRange[] {
  return fields.map((range) => ({
    access: range.access,
    from: readBytesField(range, 'from'),
    to: readBytesField(range, 'to'),
  }));
}

/** The ranges of keys with this prefix that the token may read. */
export function readableSpansUnder(prefix: Bytes): readonly KeySpan[] {
  return spansWithin(prefix, [...readablePrefixes.value.map(spanOf), ...readableRanges.value]);
}

/** True if the token may read all keys with this prefix. */
export function mayRead(prefix: Bytes): boolean {
  // Adjacent spans are merged, so a fully readable prefix yields one span that covers it exactly.
  const [first] = readableSpansUnder(prefix);
  return first?.from === prefix && first.to === spanOf(prefix).to;
}

/** True if the token may read at least some keys with this prefix, so that the page can show the folder. */
export function mayBrowse(prefix: Bytes): boolean {
  return readableSpansUnder(prefix).length > 0;
}

export function mayReadKey(key: Bytes): boolean {
  return readableSpansUnder(key).some((span) => isInSpan(key, span));
}

export function mayWrite(key: Bytes): boolean {
  return isAdmin.value || writableSpans.value.some((span) => isInSpan(key, span));
}

/** True if the token may write at least some keys with this prefix. */
export function mayWriteIn(prefix: Bytes): boolean {
  return isAdmin.value || spansWithin(prefix, writableSpans.value).length > 0;
}

/** True if this page's permissions could not be read yet. */
export function hasSessionError(): boolean {
  const current = session.peek();
  return current.phase === 'in' && current.problem !== '';
}

/**
 * Determines whether the user must log in, and reads the token's permissions. It requests the replica's own status
 * first, which is served immediately even without a quorum.
 */
export async function startSession(): Promise<void> {
  if (session.peek().phase === 'asking') await failOverIfUnresponsive();
  try {
    // `false`: read the status without sending the token.
    const { needsToken = false, ready } = await readStatus(false);
    hasNoQuorum.value = !ready;
    const auth = needsToken ? await callJson<AuthInfo>('/v1/auth') : { enabled: false };
    const isUnauthenticated = auth.enabled && auth.name === undefined;
    if (isUnauthenticated) session.value = tokenNeeded();
    else enter(auth, '');
  } catch (error) {
    // `foreign`: another cluster now answers at this address. The user's token must not be sent to it.
    if (reachability.peek() === 'foreign' && session.peek().phase !== 'in') {
      session.value = { phase: 'token-needed', loginError: `${errorMessageOf(error)}: reload the page` };
      return;
    }
    // After any error other than 401 the console opens anyway, with placeholder permissions and the error in `problem`.
    if (isApiError(error, 401)) session.value = tokenNeeded();
    else enter({ enabled: false }, errorMessageOf(error));
  }
}

/** Whose data the page holds. A user whose token has expired keeps their drafts with a new token of the same name. */
let user: { readonly token: string; readonly name: string | undefined } | null = null;

function enter(auth: AuthInfo, problem: string): void {
  const isSameUser =
    user === null || user.token === token.value || (auth.name !== undefined && auth.name === user.name);
  if (auth.name !== undefined) setHistoryUser(auth.name);
  if (!isSameUser) return forgetUser();
  user = { token: token.value, name: auth.name ?? user?.name };
  session.value = { phase: 'in', auth, problem };
}

/** Loads the page again, so that no module keeps anything that the former user has typed or was allowed to see. */
function forgetUser(): void {
  session.value = { phase: 'leaving' };
  author.value = '';
  discardAllDrafts();
  location.reload();
}

/**
 * When the page is reloaded, its replica may be unresponsive. The page then fails over to a replica from the saved
 * member list.
 */
async function failOverIfUnresponsive(): Promise<void> {
  const membership = savedMembership();
  if (membership === null) return;
  try {
    await readStatus(false, AbortSignal.timeout(STATUS_TIMEOUT_MS));
  } catch {
    await failOverTo(
      membership.members.filter(({ id }) => id !== membership.servedBy),
      membership.clusterId,
    );
  }
}

function tokenNeeded(): LoginSession {
  return {
    phase: 'token-needed',
    loginError: token.value === '' ? '' : 'This token is invalid or has expired.',
  };
}

export async function logIn(value: string): Promise<void> {
  if (!TOKEN_PATTERN.test(value.trim())) {
    const loginError =
      'This token is invalid: it is too long, or has a space or another character that no token has. That may be an invisible one, so copy the token again.';
    session.value = { phase: 'token-needed', loginError };
    return;
  }
  token.value = value.trim();
  await startSession();
}

export function logOut(): void {
  token.value = '';
  setHistoryUser('');
  forgetUser();
}
