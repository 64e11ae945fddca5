/**
 * The leader's timer for keys with a TTL: it finds expired keys, and proposes `expire-keys` to delete them.
 * It also sets back an expiry clock that a wrong machine clock has left in the future (X2).
 *
 * Rule: one command of bounded size is in flight at a time. (X1 in EXPIRY.md)
 * Why: other writes then get their turn between any two, however many keys expire at once.
 */
import { encodeCommand, errorIn, EXPIRE_KEYS_MAX, KvdError, type Response } from '@kvd/store-protocol';
import type { KvStateMachine } from '../ports.js';
import { CLOCK_TOLERANCE_MS, type LeaderClock } from './leader-clock.js';

/** Keys that expire within this interval share a command. A backlog is worked off without waiting. */
const EXPIRE_EVERY_MS = 100;
const COMMAND_KEY_BYTES_MAX = 128 * 1024;

export interface KeyExpirerDependencies {
  readonly state: Pick<
    KvStateMachine,
    'hasExpiringKeys' | 'mayHaveExpiredKeys' | 'expiredKeys' | 'expiryClockMs'
  >;
  readonly tickMs: number;
  readonly clock: Pick<LeaderClock, 'nowMs' | 'trust'>;
  /** True while reads wait for keys to expire. */
  readonly hasWaitingReads: () => boolean;
  /** Runs the main loop. */
  readonly drain: () => void;
  /** False once the replica has stopped or no longer leads. */
  readonly isLeading: () => boolean;
  readonly propose: (command: Uint8Array, done: (response: Response) => void) => void;
  readonly onReadFailure: (error: Error) => void;
}

export class KeyExpirer {
  private sinceRoundMs = 0;
  /** True while a search or a command is in progress. */
  isBusy = false;

  constructor(private readonly deps: KeyExpirerDependencies) {}

  /** Called on every tick of a leader. */
  tick(): void {
    this.sinceRoundMs += this.deps.tickMs;
    if (this.sinceRoundMs >= EXPIRE_EVERY_MS || this.deps.hasWaitingReads()) this.startRound();
  }

  startRound(): void {
    const { state, clock, drain, isLeading, onReadFailure } = this.deps;
    if (this.isBusy || !state.hasExpiringKeys || !isLeading() || clock.trust === 'unchecked') return;
    this.sinceRoundMs = 0;
    const { nowMs } = clock;
    if (!state.mayHaveExpiredKeys(nowMs)) return this.rewindIfAhead();
    this.isBusy = true;
    state.expiredKeys(nowMs, EXPIRE_KEYS_MAX, (error, keys) => {
      this.isBusy = false;
      if (!isLeading()) return;
      if (error === null) this.propose(keys);
      // KVD_UNAVAILABLE means that the state was replaced during the read.
      else if (!(error instanceof KvdError && error.code === 'KVD_UNAVAILABLE')) onReadFailure(error);
      drain();
    });
  }

  /** Must be called only if no stored key has expired by the expiry clock, because such a key would come back. */
  private rewindIfAhead(): void {
    const { state, clock, propose } = this.deps;
    const fromMs = state.expiryClockMs;
    if (clock.trust !== 'confirmed' || fromMs - clock.nowMs <= CLOCK_TOLERANCE_MS) return;
    this.isBusy = true;
    propose(encodeCommand({ type: 'rewind-expiry-clock', fromMs }), () => {
      this.isBusy = false;
    });
  }

  private propose(expired: readonly Uint8Array[]): void {
    if (expired.length === 0) return;
    let bytes = 0;
    const keys = expired.filter(({ length }) => {
      bytes += length;
      return bytes <= COMMAND_KEY_BYTES_MAX;
    });
    const hasBacklog = expired.length === EXPIRE_KEYS_MAX || keys.length < expired.length;
    this.isBusy = true;
    this.deps.propose(encodeCommand({ type: 'expire-keys', keys }), (response) => {
      this.isBusy = false;
      if ((hasBacklog || this.deps.hasWaitingReads()) && errorIn(response) === null) this.startRound();
    });
  }
}
