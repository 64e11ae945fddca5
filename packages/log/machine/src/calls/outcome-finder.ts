/**
 * Asks the peers for the outcome of a command that this replica has applied, but whose outcome it lacks
 * (apply-journal.ts).
 */
import type { LogHandle } from '@kvd/log-core';
import type { ReplicaId } from '@kvd/paxos';
import { KvdError } from '@kvd/protocol';
import { decodeOutcome, errorOf } from '@kvd/protocol/machine';
import type { MachineState } from '../state/machine-state.js';
import { PeerInquiry } from '../peers/peer-inquiry.js';
import type { Message } from '../wire.js';
import type { Call } from './call.js';
import { at } from '../outcomes/index-set.js';

const RETRY_MS = 100;

export class OutcomeFinder {
  /** The range of each inquiry is the index of its call's command. */
  private readonly searches = new Map<Call<unknown>, PeerInquiry>();

  constructor(
    private readonly log: LogHandle,
    private readonly state: Pick<MachineState, 'index' | 'metadata'>,
  ) {}

  get calls(): readonly Call<unknown>[] {
    return [...this.searches.keys()];
  }

  find(id: string, call: Call<unknown>): void {
    const record = this.state.metadata.ids.get(id);
    if (record === null)
      return call.reject(
        lost('this replica got it in a snapshot, which has only the outcomes of commands with an id'),
      );
    const query: Message = { type: 'outcome-query', id, index: record.index };
    this.searches.set(call, new PeerInquiry(this.log, at(record.index), () => query, RETRY_MS));
  }

  tick(nowMs: number): void {
    for (const [call, inquiry] of this.searches)
      if (!call.check(nowMs, 'KVD_UNAVAILABLE', 'a member that has the outcome of the command'))
        this.searches.delete(call);
      else if (!inquiry.isExhausted) inquiry.tick();
      else
        call.reject(
          lost(`every member crashed before it had stored the outcome of index ${inquiry.range.first}`),
        );
  }

  onQuery(from: ReplicaId, { id, index }: Message<'outcome-query'>): void {
    if (this.state.index < index) return;
    const record = this.state.metadata.ids.get(id);
    const outcome = record?.index === index ? record.outcome : new Uint8Array(0);
    this.log.peers.send<Message>(from, { type: 'outcome-reply', index, outcome });
  }

  onReply(from: ReplicaId, reply: Message<'outcome-reply'>): void {
    for (const [call, inquiry] of this.searches) {
      if (inquiry.range.first !== reply.index) continue;
      const outcome = decodeOutcome(reply.outcome);
      if (outcome.type === 'returned') call.resolve(outcome.value);
      else if (outcome.type === 'failed') call.reject(errorOf(outcome));
      else inquiry.onAnswer(from, inquiry.range);
    }
  }
}

const lost = (reason: string): KvdError =>
  new KvdError('KVD_RESULT_LOST', `apply() has run once for the command, but ${reason}`);
