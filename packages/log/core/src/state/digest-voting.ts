/**
 * Decides from the voters' digests which state is the right one (safety rule S12 of PROTOCOL.md), and encodes digests
 * and verdicts for heartbeats and their responses.
 */
import { type Digest, majorityOf, type Slot } from '@kvd/paxos';

/** The hashes of a state after some slot. */
export interface StateDigest {
  /** The running hash of all slots so far. */
  readonly chain: string;
  /** A hash of the contents, if the running hash does not cover them and the state machine has one. */
  readonly contents: string | null;
}

/** A voter's digest. `isCopy`: its state comes from a peer's snapshot, and no majority has agreed on it since. */
export interface Vote extends StateDigest {
  readonly isCopy: boolean;
}

export type Verdict =
  /** Too few voters have responded. */
  | { readonly type: 'undecided' }
  /** Voters disagree, and the others have yet to decide. */
  | { readonly type: 'contested'; readonly isAboutContents: boolean }
  /** The leader's digest, which no voter contradicts. It can confirm a state, but never overrules one. */
  | { readonly type: 'uncontested'; readonly digest: StateDigest }
  | { readonly type: 'majority'; readonly digest: StateDigest }
  /** All voters have responded, and no digest has a majority. */
  | { readonly type: 'split' };

/** What a replica has learned about its state. The indexes are those of `StateMachine.index`. */
export interface Divergence {
  /** True if no state has a majority. Otherwise the majority has another state than this replica. */
  readonly isSplit: boolean;
  /** True if this replica has applied the same slots as the majority, so that only its state is wrong. */
  readonly isLogIntact: boolean;
  readonly slot: Slot;
  /** The states differed at `index`. They were last seen to agree at `agreedIndex`, which is 0 if this process never saw that. */
  readonly index: number;
  readonly agreedIndex: number;
}

export const UNDECIDED = { type: 'undecided' } as const;
export const NO_DIGEST: Digest = { slot: 0, hash: '' };

export function conflict(a: StateDigest, b: StateDigest): boolean {
  return a.chain !== b.chain || (a.contents !== null && b.contents !== null && a.contents !== b.contents);
}

type Tally = Exclude<Verdict, { type: 'uncontested' }>;

/**
 * Counts the votes of those voters that have one.
 *
 * Rule: a copy helps to form a majority only if every voter has the same state.
 * Why safe: a copy repeats its source, whether that is right or wrong, so it must not overrule anything. If all voters
 *   agree, there is nothing to overrule. Without that exception, a cluster with many copies could never decide again.
 */
export function tally(votes: readonly Vote[], voters: number): Tally {
  const computed = tallyDigests(
    votes.filter(({ isCopy }) => !isCopy),
    voters,
  );
  if (computed.type !== 'undecided') return computed;
  if (votes.some((a) => votes.some((b) => conflict(a, b)))) return contestAmong(votes);
  const isUnanimous = votes.length === voters && new Set(votes.map(({ contents }) => contents)).size === 1;
  return isUnanimous ? tallyDigests(votes, voters) : UNDECIDED;
}

/**
 * A replica without a hash of its contents, as during a deployment that adds one, votes only on the hash chain. The majority's
 * digest may then have no contents, and ends no contest about them (confirmation.ts).
 */
function tallyDigests(digests: readonly StateDigest[], voters: number): Tally {
  const chains = digests.map((digest) => digest.chain);
  const chain = majorityIn(chains, voters);
  const allContents = digests.flatMap((digest) => (digest.chain === chain ? (digest.contents ?? []) : []));
  const contents = majorityIn(allContents, voters);
  if (chain !== null && (contents !== null || new Set(allContents).size <= 1))
    return { type: 'majority', digest: { chain, contents } };
  if (new Set(chains).size <= 1 && new Set(allContents).size <= 1) return UNDECIDED;
  const hasEveryVote =
    digests.length === voters &&
    digests.every((digest) => digest.chain !== chain || digest.contents !== null);
  return hasEveryVote ? { type: 'split' } : contestAmong(digests);
}

function contestAmong(digests: readonly StateDigest[]): Tally {
  const isAboutContents = digests.some((a) => digests.some((b) => a.chain === b.chain && conflict(a, b)));
  return { type: 'contested', isAboutContents };
}

function majorityIn(hashes: readonly string[], voters: number): string | null {
  return hashes.find((hash) => hashes.filter((other) => other === hash).length >= majorityOf(voters)) ?? null;
}

// On the wire, both are the one string that a heartbeat has for a hash (WIRE.md).

const UNCONTESTED_PREFIX = '?';
const COPY_PREFIX = '=';
const SEPARATOR = ':';
const CONTESTED_CONTENTS = 'contested-contents';

function encodeDigest(digest: StateDigest | null): string {
  if (digest === null) return '';
  return digest.contents === null ? digest.chain : digest.chain + SEPARATOR + digest.contents;
}

function decodeDigest(text: string): StateDigest | null {
  const [chain = '', contents = null] = text.split(SEPARATOR);
  return chain === '' ? null : { chain, contents };
}

/** Null means that the replica abstains. */
export function encodeVote(vote: Vote | null): string {
  return (vote?.isCopy === true ? COPY_PREFIX : '') + encodeDigest(vote);
}

export function decodeVote(text: string): Vote | null {
  const isCopy = text.startsWith(COPY_PREFIX);
  const digest = decodeDigest(isCopy ? text.slice(COPY_PREFIX.length) : text);
  return digest && { ...digest, isCopy };
}

export function encodeVerdict(verdict: Verdict): string {
  switch (verdict.type) {
    case 'undecided':
      return '';
    case 'uncontested':
      return UNCONTESTED_PREFIX + encodeDigest(verdict.digest);
    case 'majority':
      return encodeDigest(verdict.digest);
    case 'contested':
      return verdict.isAboutContents ? CONTESTED_CONTENTS : verdict.type;
    case 'split':
      return verdict.type;
  }
}

export function decodeVerdict(text: string): Verdict {
  if (text === 'split') return { type: text };
  if (text === 'contested' || text === CONTESTED_CONTENTS)
    return { type: 'contested', isAboutContents: text === CONTESTED_CONTENTS };
  const isUncontested = text.startsWith(UNCONTESTED_PREFIX);
  const digest = decodeDigest(isUncontested ? text.slice(UNCONTESTED_PREFIX.length) : text);
  return digest === null ? UNDECIDED : { type: isUncontested ? 'uncontested' : 'majority', digest };
}
