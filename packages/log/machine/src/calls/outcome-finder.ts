/**
 * Asks the peers for the outcome of a command that this replica has applied, but whose outcome it lacks
 * (apply-journal.ts).
 */
import type { LogHandle } from '@kvd/log-core';
import type { ReplicaId } from '@kvd/paxos';
import { KvdError } from '@kvd/protocol';
import { decodeOutcome, errorOf } from '../outcome.js';
import type { MachineState } from '../state/machine-state.js';
import type { Message } from '../wire.js';
import type { Call } from './call.js';

interface Search {
  readonly query: Message<'outcome-query'>;
  readonly call: Call<unknown>;
  /** The members that lack the outcome too. */
  readonly lacking: Set<ReplicaId>;
}

export class OutcomeFinder {
  private searches: Search[] = [];

  constructor(
    private readonly log: LogHandle,
    private readonly state: MachineState,
  ) {}

  get calls(): readonly Call<unknown>[] {
    return this.searches.map(({ call }) => call);
  }

  find(id: string, call: Call<unknown>): void {
    const record = this.state.metadata.ids.get(id);
    if (record === null)
      call.reject(
        lost('this replica got it in a snapshot, which has only the outcomes of commands with an id'),
      );
    else
      this.searches.push({
        query: { type: 'outcome-query', id, index: record.index },
        call,
        lacking: new Set([this.log.identity.replicaId]),
      });
  }

  tick(nowMs: number): void {
    this.searches = this.searches.filter(({ call }) =>
      call.check(nowMs, 'KVD_UNAVAILABLE', 'a member that has the outcome of the command'),
    );
    for (const { query, call, lacking } of this.searches) {
      const { members } = this.log.cluster;
      const others = members.filter(({ replicaId, role }) => role !== 'witness' && !lacking.has(replicaId));
      if (others.length === 0)
        call.reject(lost(`every member crashed before it had stored the outcome of index ${query.index}`));
      for (const { replicaId } of others) this.log.peers.send(replicaId, query);
    }
  }

  onQuery(from: ReplicaId, { id, index }: Message<'outcome-query'>): void {
    if (this.state.index < index) return;
    const record = this.state.metadata.ids.get(id);
    const outcome = record?.index === index ? record.outcome : new Uint8Array(0);
    this.log.peers.send<Message>(from, { type: 'outcome-reply', index, outcome });
  }

  onReply(from: ReplicaId, reply: Message<'outcome-reply'>): void {
    for (const { query, call, lacking } of this.searches) {
      if (query.index !== reply.index) continue;
      const outcome = decodeOutcome(reply.outcome);
      if (outcome.type === 'returned') call.resolve(outcome.value);
      else if (outcome.type === 'failed') call.reject(errorOf(outcome));
      else lacking.add(from);
    }
  }
}

const lost = (reason: string): KvdError =>
  new KvdError('KVD_RESULT_LOST', `apply() has run once for the command, but ${reason}`);
