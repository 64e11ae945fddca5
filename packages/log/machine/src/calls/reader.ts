/**
 * Linearizable reads at any replica. The reads of one turn of the event loop ask the leader for a read index: a slot
 * that covers everything acknowledged before. They run once this replica has applied that slot. (S7)
 */
import type { LogHandle } from '@kvd/log-core';
import type { Slot } from '@kvd/paxos';
import { KvdError } from '@kvd/protocol';
import type { CallOptions, ReadContext } from '../api.js';
import { REQUEST_TIMEOUT_MS, sendRequest } from '../requests.js';
import type { MachineState } from '../state/machine-state.js';
import { Call, checkCallOptions, DEFAULT_TIMEOUT_MS, obstacleOf } from './call.js';

const PENDING_READS_MAX = 100_000;

interface Read {
  readonly call: Call<unknown>;
  readonly run: (context: ReadContext) => unknown;
}

/** Reads that share a read index. */
interface Round {
  reads: readonly Read[];
  index: Slot | 'requested' | 'failed';
}

export class Reader {
  pendingReads = 0;
  private queue: Read[] = [];
  private readonly rounds = new Set<Round>();

  constructor(
    private readonly log: LogHandle,
    private readonly state: Pick<
      MachineState,
      'appliedThrough' | 'isUsable' | 'machineIndex' | 'machineVersion' | 'metadata'
    >,
    private readonly steadyMs: () => number,
    private readonly whyNotReady: () => string,
  ) {}

  get calls(): readonly Call<unknown>[] {
    return [...this.queue, ...[...this.rounds].flatMap(({ reads }) => reads)].map(({ call }) => call);
  }

  /** @throws KvdError */
  read(run: (context: ReadContext) => unknown, options: CallOptions = {}): Promise<unknown> {
    if (typeof run !== 'function')
      throw new KvdError('KVD_BAD_REQUEST', 'read() takes a function that reads the state');
    checkCallOptions('read()', options);
    if (this.pendingReads >= PENDING_READS_MAX)
      throw new KvdError(
        'KVD_OVERLOADED',
        `${this.pendingReads} reads are pending; try again when some have ended`,
      );
    const call = new Call(this.steadyMs() + (options.timeoutMs ?? DEFAULT_TIMEOUT_MS), options.signal);
    this.pendingReads += 1;
    this.queue.push({ call, run });
    return call.promise;
  }

  pump(): void {
    if (this.queue.length > 0) {
      const round: Round = { reads: this.queue, index: 'requested' };
      this.queue = [];
      this.rounds.add(round);
      this.request(round);
    }
    if (this.rounds.size === 0) return;
    if (!this.state.isUsable || this.state.machineVersion === null || !this.log.trust.mayServe) return;
    for (const round of this.rounds)
      if (typeof round.index === 'number' && round.index <= this.state.appliedThrough) this.serve(round);
  }

  tick(): void {
    const nowMs = this.steadyMs();
    for (const round of this.rounds) {
      const waitingFor = obstacleOf(
        this.whyNotReady,
        typeof round.index === 'number' ? 'this replica to catch up' : 'a quorum to confirm the read',
      );
      const reads = round.reads.filter(({ call }) => call.check(nowMs, 'KVD_TIMEOUT', waitingFor));
      this.pendingReads -= round.reads.length - reads.length;
      round.reads = reads;
      if (reads.length === 0) this.rounds.delete(round);
      else if (round.index === 'failed') this.request(round);
    }
  }

  private request(round: Round): void {
    round.index = 'requested';
    sendRequest(this.log, { type: 'read-index', timeoutMs: REQUEST_TIMEOUT_MS }, (response) => {
      round.index = response.type === 'read-index' ? response.slot : 'failed';
    });
  }

  private serve(round: Round): void {
    this.rounds.delete(round);
    this.pendingReads -= round.reads.length;
    const index = this.state.metadata.jumps.positionAt(this.state.machineIndex);
    const version = this.state.machineVersion as number;
    for (const { call, run } of round.reads) {
      try {
        if (!call.isSettled) call.resolve(run({ index, version }));
      } catch (error) {
        call.reject(error);
      }
    }
  }
}
