/**
 * The leader's timer for keys with a TTL: it finds expired keys, and proposes `expire-keys` to delete them.
 *
 * Rule: one command of bounded size is in flight at a time. (X1 in EXPIRY.md)
 * Why: other writes then get their turn between any two, however many keys expire at once.
 */
import { encodeCommand, errorIn, EXPIRE_KEYS_MAX, KvdError, type Response } from '@kvd/protocol';
import type { StateMachine } from '../ports.js';

/** Keys that expire within this interval share a command. A backlog is worked off without waiting. */
const EXPIRE_EVERY_MS = 100;
const COMMAND_KEY_BYTES_MAX = 128 * 1024;

export interface KeyExpirerDependencies {
  readonly state: Pick<StateMachine, 'hasExpiringKeys' | 'mayHaveExpiredKeys' | 'expiredKeys'>;
  readonly tickMs: number;
  /** A time that has certainly passed. */
  readonly passedMs: () => number;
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
    if (this.sinceRoundMs >= EXPIRE_EVERY_MS) this.startRound();
  }

  startRound(): void {
    const { state, passedMs, isLeading, onReadFailure } = this.deps;
    if (this.isBusy || !state.hasExpiringKeys || !isLeading()) return;
    this.sinceRoundMs = 0;
    const nowMs = passedMs();
    if (nowMs === 0 || !state.mayHaveExpiredKeys(nowMs)) return;
    this.isBusy = true;
    state.expiredKeys(nowMs, EXPIRE_KEYS_MAX, (error, keys) => {
      this.isBusy = false;
      if (!isLeading()) return;
      if (error === null) this.propose(keys);
      // KVD_UNAVAILABLE means that the state was replaced during the read.
      else if (!(error instanceof KvdError && error.code === 'KVD_UNAVAILABLE')) onReadFailure(error);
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
      if (hasBacklog && errorIn(response) === null) this.startRound();
    });
  }
}
