/**
 * The wall clock of a replica in a test cluster. It stands still until the test sets it. Cluster time, which leases and
 * rate limits use, is not affected.
 *
 * The test sets every replica's clock to one due time after another. At each, the leader *settles*: it runs the timers
 * and waits for the workers until nothing is left to do, and then reports the next due time.
 */
import { setTimeout as sleep } from 'node:timers/promises';
import {
  encodeCommand,
  errorIn,
  type ManualClockRequest,
  type ManualClockResponse,
} from '@kvd/store-protocol';
import type { Replica } from '@kvd/store-service';
import type { KvState } from '@kvd/state';
import type { ManualClockPort } from '../daemon/daemon-types.js';
import { WorkerDeadlines } from './worker-deadlines.js';

type SettleRequest = Extract<ManualClockRequest, { type: 'settle' }>;

const LEADER_POLL_MS = 1;
const FOLLOWER_POLL_MS = 10;
const NO_OP = encodeCommand({ type: 'expire-leases', leases: [] });

export class ManualClock implements ManualClockPort {
  readonly trust = 'confirmed';
  readonly isManual = true;
  readonly #respond: (response: ManualClockResponse) => void;
  readonly #deadlines = new WorkerDeadlines();
  #nowMs = 0;
  #latestRequestId = 0;
  /** Null until the daemon has started, and for a witness. */
  #target: { readonly replica: Replica; readonly state: KvState } | null = null;
  /** The term in which this replica has committed a no-op during the current `advance()`. */
  #confirmedTerm: number | null = null;

  constructor(respond: (response: ManualClockResponse) => void) {
    this.#respond = respond;
  }

  peekMs(): number {
    return this.#nowMs;
  }

  attach(replica: Replica, state: KvState | null): void {
    this.#target = state === null ? null : { replica, state };
  }

  onRequest(request: ManualClockRequest): void {
    this.#latestRequestId = request.id;
    this.#nowMs = request.nowMs;
    this.#target?.replica.runTimers(this);
    if (request.type === 'settle') void this.#settle(request);
    else this.#respond({ id: request.id, nextMs: null });
  }

  async #settle({ id, isFirstStep, handlerWaitMs }: SettleRequest): Promise<void> {
    if (isFirstStep) {
      this.#confirmedTerm = null;
      this.#deadlines.renew();
    }
    while (id === this.#latestRequestId) {
      const target = this.#target;
      const term = target?.replica.log.handle.leadership.term ?? 0;
      if (target === null || term === 0 || !target.replica.isLeading()) {
        await sleep(FOLLOWER_POLL_MS);
        continue;
      }
      const { replica, state } = target;
      if (term !== this.#confirmedTerm) {
        if (await commitNoOp(replica)) this.#confirmedTerm = term;
        else await sleep(FOLLOWER_POLL_MS);
        continue;
      }
      // The timers and the workers are checked on the same state, so no work can pass from one to the other unseen.
      const isBusy = replica.runTimers(this) || this.#deadlines.isWaiting(state.busyWorkers(), handlerWaitMs);
      if (!isBusy) return this.#respond({ id, nextMs: state.nextTimerMs(this.#nowMs) });
      await sleep(LEADER_POLL_MS);
    }
  }
}

/** If this succeeds, the replica has a quorum, and has applied every write that it had received before. */
function commitNoOp(replica: Replica): Promise<boolean> {
  return new Promise((resolve) => {
    replica.internalRequests.propose(NO_OP, (response) => resolve(errorIn(response) === null));
    replica.log.handle.loop.drain();
  });
}
