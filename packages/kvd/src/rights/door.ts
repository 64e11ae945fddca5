/**
 * Judges what this process answers by itself: status, metrics, chaos, backups, and new connections. Everything
 * else is judged by the state (RIGHTS.md, "Where it is decided").
 *
 * The state here may be behind, and a witness has none. So the leader is asked before anybody is refused, and
 * before anybody gets an admin's rights. A witness always asks. When nobody answers, what was known last counts.
 */
import {
  ADMIN,
  ANY_TOKEN,
  askerOf,
  type AuthReport,
  type Need,
  NO_TOKEN,
  type Refusal,
  refusalOf,
  type Response,
  type TokenId,
} from '@kvd/protocol';
import { Shares, within } from '../basics.js';

interface DoorMeans {
  readonly isWitness: boolean;
  /** Without TLS, a cluster counts as open until the members are known. */
  readonly hasTls: boolean;
  readonly hasLeader: () => boolean;
  /** Judges by the state of this replica. */
  readonly refusalOf: (needs: readonly Need[], token: TokenId) => Refusal | null;
  /** Was the state of this replica empty at its start? */
  readonly isNew: boolean;
  /** Is the replica stuck on an apply failure? Default: no. */
  readonly isStuck?: () => boolean;
  /** Sends the leader an `auth` request with the token, which may take this long. */
  readonly ask: (token: TokenId, timeoutMs: number) => Promise<Response>;
}

interface Known {
  readonly report: AuthReport;
  readonly atMs: number;
}

/** A witness asks for each token once in this time. */
const FRESH_MS = 1_000;
/** Time for the leader to answer: if nobody is refused without the answer, and if somebody is. */
const PATIENCE_MS = 1_000;
const CONFIRMATION_MS = 200;
/**
 * The same while nothing is known. The leader answers no replica that is not a member yet, and kvctl waits a second for
 * the status of one.
 */
const FIRST_LEADER_MS = 400;
const KNOWN_MAX = 1_000;
/**
 * How many questions may be on their way at once: about tokens that are known here, and about all others. Strangers can
 * show any number of tokens.
 */
const ASKING_MAX = 256;
const TOO_MANY: Refusal = { code: 'KVD_UNAVAILABLE', message: 'too many others are being judged; try again' };
const NOBODY = { ofSession: () => undefined, ofLease: () => undefined, keysOfLease: () => [] };
const STRANGER: AuthReport = { enabled: true, name: '', admin: false, tokens: [] };
const NOT_KNOWN: Refusal = {
  code: 'KVD_UNAVAILABLE',
  message: 'this replica has heard of no leader yet, who could say whether this needs a token',
};

export class Door {
  readonly #means: DoorMeans;
  /** What the leader said of each token. Only for a witness, and for a replica that knows nothing yet. */
  readonly #known = new Map<TokenId, Known>();
  /** Whether the leader said that rights are on; null: it has not said yet. Only for the same replicas. */
  #isOn: boolean | null = null;

  /**
   * True if the state here cannot tell whether rights are on. A witness has no state. A replica that began empty
   * may belong to a guarded cluster, until it has applied what an answer of the leader depends on.
   */
  #isBlind: boolean;
  /**
   * The leader's last answer about clients without a token, kept apart because there may be any number of them.
   */
  #stranger: Known | null = null;
  /** The questions on their way about tokens that are known here, and about all others. */
  readonly #askingKnown = new Shares(ASKING_MAX);
  #askingOthers = 0;

  constructor(means: DoorMeans) {
    this.#means = means;
    this.#isBlind = means.isWitness || (means.isNew && means.hasTls);
  }

  /** Does a witness know that rights are on? */
  get isOn(): boolean {
    return this.#isOn === true;
  }

  /** Lets a witness know whether rights are on, before the next leader is gone. */
  learn(): void {
    if (this.#means.isWitness) void this.refusalOf(ADMIN, NO_TOKEN);
  }

  /** Why the token may not do something with these needs. Null, now or as the result: it may. */
  refusalOf(needs: readonly Need[], token: TokenId): Promise<Refusal | null> | null {
    if (needs.length === 0) return null;
    const { refusalOf: judgeHere } = this.#means;
    // A stuck cluster has no leader to ask. The state then counts as it would after a restart.
    if (this.#isBlind && this.#means.isStuck?.() !== true)
      return this.#ask(needs, token, () => this.#remembered(needs, token));
    const here = judgeHere(needs, token);
    return here === null && !needsAdmin(needs) ? null : this.#ask(needs, token, () => here);
  }

  async #ask(
    needs: readonly Need[],
    token: TokenId,
    otherwise: () => Refusal | null,
  ): Promise<Refusal | null> {
    const now = otherwise();
    // Strangers are refused here and by the leader: it is not asked again at once.
    if (now !== null && token === NO_TOKEN && isFresh(this.#stranger) && this.#stranger.report.enabled)
      return now;
    if (isFresh(this.#known.get(token))) return now;
    // A cluster that has just been started has its first leader in a moment.
    if (!this.#means.hasLeader() && now !== NOT_KNOWN) return now;
    const isKnown = this.#isKnown(token);
    const mayAsk = isKnown ? this.#askingKnown.hasRoom(token) : this.#askingOthers < ASKING_MAX;
    if (!mayAsk) return now ?? TOO_MANY;
    const onAnswer = isKnown ? this.#askingKnown.take(token) : this.#countOther();
    // Operators stop chaos while leaders fail, and should not wait long.
    const timeoutMs = now === null ? CONFIRMATION_MS : now === NOT_KNOWN ? FIRST_LEADER_MS : PATIENCE_MS;
    const response = await within(timeoutMs, this.#means.ask(token, timeoutMs)).finally(onAnswer);
    // A member that does not know tokens keeps rights from being on.
    if (response?.type === 'error' && response.code === 'KVD_LEVEL_TOO_LOW') return null;
    if (response?.type !== 'auth') return otherwise();
    this.#keep(token, response.report);
    return judge(needs, response.report);
  }

  /** Is the token valid, as far as is known here? */
  #isKnown(token: TokenId): boolean {
    if (token === NO_TOKEN) return false;
    if (this.#isBlind) return (this.#known.get(token)?.report.name ?? '') !== '';
    return this.#means.refusalOf(ANY_TOKEN, token) === null;
  }

  #countOther(): () => void {
    this.#askingOthers += 1;
    return () => (this.#askingOthers -= 1);
  }

  #keep(token: TokenId, report: AuthReport): void {
    if (token === NO_TOKEN) this.#stranger = { report, atMs: performance.now() };
    if (!this.#means.isWitness) {
      this.#isBlind = false;
      return;
    }
    // What was said while rights were off lets nobody in once they are on.
    if (report.enabled !== this.#isOn) this.#known.clear();
    if (this.#known.size >= KNOWN_MAX) this.#forget();
    this.#known.set(token, { report, atMs: performance.now() });
    this.#isOn = report.enabled;
  }

  /** Forgets the tokens that are not valid, and if there are none, all. */
  #forget(): void {
    for (const [token, { report }] of this.#known) if (report.name === '') this.#known.delete(token);
    if (this.#known.size >= KNOWN_MAX) this.#known.clear();
  }

  /** Judges by the last answer of the leader. With TLS, nothing is shown before there was one. */
  #remembered(needs: readonly Need[], token: TokenId): Refusal | null {
    const known = this.#known.get(token);
    if (known !== undefined) return judge(needs, known.report);
    if (this.#isOn === null) return this.#means.hasTls || needsAdmin(needs) ? NOT_KNOWN : null;
    return this.#isOn ? judge(needs, STRANGER) : null;
  }
}

function isFresh(known: Known | null | undefined): known is Known {
  return known !== null && known !== undefined && performance.now() - known.atMs < FRESH_MS;
}

function needsAdmin(needs: readonly Need[]): boolean {
  return needs.some(({ type }) => type === 'admin' || type === 'backup');
}

function judge(
  needs: readonly Need[],
  { enabled, name, admin, tokens, roles: all = [] }: AuthReport,
): Refusal | null {
  if (!enabled) return null;
  const own = tokens.find((token) => token.name === name);
  const { roles = [], ranges = [] } = own?.more ?? {};
  const rights = { admin, grants: own?.rights.grants ?? [] };
  const ofRoles = all.flatMap((role) => (roles.includes(role.name) ? role.ranges : []));
  const asker =
    name === '' && !admin ? null : askerOf({ name, rights, roles, ranges: [...ranges, ...ofRoles] });
  return refusalOf(needs, asker, NOBODY);
}
