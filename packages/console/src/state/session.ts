/** The token that this page uses, and what it may see. */
import { computed, signal } from '@preact/signals';
import { type Bytes, bytesIn } from '../api/bytes.js';
import { callJson, isCutOff, isRefusal, reach, sentenceOf, token } from '../api/call.js';
import type { Auth, RangeFields } from '../api/types.js';
import { goOnWith, readStatus, remembered } from './identity.js';
import { isIn, type KeyRange, type Span, spanOf, spansWithin } from './key-range.js';

export type Session =
  | { readonly phase: 'asking' }
  /** `refusal`: why the last token was not taken; empty at first. */
  | { readonly phase: 'token-needed'; readonly refusal: string }
  /** `problem`: rights could not be read, as without a majority; empty otherwise. */
  | { readonly phase: 'in'; readonly auth: Auth; readonly problem: string };

const PATIENCE_MS = 1_000;

export const session = signal<Session>({ phase: 'asking' });

/** What the replica said of the token; undefined until the page is in. */
const rights = computed(() => (session.value.phase === 'in' ? session.value.auth : undefined));

/** The name of the token in use. Undefined: the cluster has no tokens, or the page is not in. */
export const tokenName = computed(() => (rights.value?.enabled ? (rights.value.name ?? '') : undefined));

/** May this page see the replicas at work, members and tokens? */
export const isAdmin = computed(() => rights.value?.enabled === false || rights.value?.admin === true);

/** The prefixes at which Data begins: those that the token may read, or all keys. */
export const readable = computed<readonly Bytes[]>(() => {
  if (rights.value === undefined || isAdmin.value) return [''];
  const all = (rights.value.grants ?? []).map((grant) => bytesIn(grant, 'prefix'));
  const widest = all.filter((one) => !all.some((other) => other !== one && one.startsWith(other)));
  return [...new Set(widest)].sort();
});

/** The rights of the token that are no prefix. */
const ranges = computed(() => rangesIn(rights.value?.ranges));

const writable = computed<readonly Span[]>(() => [
  ...(rights.value?.grants ?? [])
    .filter(({ access }) => access === 'write')
    .map((grant) => spanOf(bytesIn(grant, 'prefix'))),
  ...ranges.value.filter(({ access }) => access !== 'read'),
]);

export const readableRanges = computed(() => ranges.value.filter(({ access }) => access !== 'write-only'));

export function rangesIn(fields: readonly RangeFields[] = []): readonly KeyRange[] {
  return fields.map((range) => ({
    access: range.access,
    from: bytesIn(range, 'from'),
    to: bytesIn(range, 'to'),
  }));
}

/** What the token may read of the keys with this prefix. */
export function readableIn(prefix: Bytes): readonly Span[] {
  return spansWithin(prefix, [...readable.value.map(spanOf), ...readableRanges.value]);
}

/** May the token read everything under a prefix? */
export function mayRead(prefix: Bytes): boolean {
  const [first] = readableIn(prefix);
  return first?.from === prefix && first.to === spanOf(prefix).to;
}

/** May the page show this folder, although perhaps not all that is in it? */
export function mayBrowse(prefix: Bytes): boolean {
  return readableIn(prefix).length > 0;
}

export function mayReadKey(key: Bytes): boolean {
  return readableIn(key).some((span) => isIn(key, span));
}

export function mayWrite(key: Bytes): boolean {
  return isAdmin.value || writable.value.some((span) => isIn(key, span));
}

/** May the token write some keys with this prefix? */
export function mayWriteIn(prefix: Bytes): boolean {
  return isAdmin.value || spansWithin(prefix, writable.value).length > 0;
}

/** Are the rights of this page not known yet? */
export function hasProblem(): boolean {
  const now = session.peek();
  return now.phase === 'in' && now.problem !== '';
}

/** Asks the replica itself first: it answers at once, also without a majority. */
export async function begin(): Promise<void> {
  if (session.peek().phase === 'asking') await findReplica();
  try {
    const { needsToken = false, ready } = await readStatus(false);
    isCutOff.value = !ready;
    const auth = needsToken ? await callJson<Auth>('/v1/auth') : { enabled: false };
    const isStranger = auth.enabled && auth.name === undefined;
    session.value = isStranger ? tokenNeeded() : { phase: 'in', auth, problem: '' };
  } catch (error) {
    // The token of somebody who is logging in must not go to another cluster.
    if (reach.peek() === 'foreign' && session.peek().phase !== 'in') {
      session.value = { phase: 'token-needed', refusal: `${sentenceOf(error)}: load the page again` };
      return;
    }
    session.value = isRefusal(error, 401)
      ? tokenNeeded()
      : { phase: 'in', auth: { enabled: false }, problem: sentenceOf(error) };
  }
}

/** When the page is loaded again, its replica may be silent. Then it goes on with one that it knows from before. */
async function findReplica(): Promise<void> {
  const known = remembered();
  if (known === null) return;
  try {
    await readStatus(false, AbortSignal.timeout(PATIENCE_MS));
  } catch {
    await goOnWith(
      known.members.filter(({ id }) => id !== known.servedBy),
      known.clusterId,
    );
  }
}

function tokenNeeded(): Session {
  return {
    phase: 'token-needed',
    refusal: token.value === '' ? '' : 'This token is not valid, or has ended.',
  };
}

/** Logs in with a token. Empty: logs out. */
export async function showToken(value: string): Promise<void> {
  token.value = value.trim();
  if (token.value === '') session.value = tokenNeeded();
  else await begin();
}
