/**
 * Asks the members that have a state about a range of slots or commands, until each has answered for all of it. Whatever this
 * service lacks is requested in this way: records of the command index, outcomes, results, and the founders' checksums.
 *
 * Rule: nothing is given up while a member has not answered, however long that member is down. (L17)
 */
import type { LogHandle } from '@kvd/log-core';
import type { ReplicaId } from '@kvd/paxos';
import type { Message } from '../wire.js';
import type { IndexRange } from '../outcomes/index-set.js';

interface Progress {
  /** The member has answered for all before this. */
  answeredTo: number;
  waitTicks: number;
}

export class PeerInquiry {
  private readonly members = new Map<ReplicaId, Progress>();

  constructor(
    private readonly log: LogHandle,
    /** The owner may shorten it at the beginning, and extend it at the end. */
    public range: IndexRange,
    private readonly queryFor: (range: IndexRange) => Message,
    /** A member that is behind does not answer, and a message may be lost. */
    private readonly retryMs: number,
  ) {}

  get isExhausted(): boolean {
    return this.log.cluster.members.length > 0 && this.unanswered.length === 0;
  }

  /** True if a connected member has yet to answer. */
  get mayBeAnswered(): boolean {
    return this.unanswered.some((id) => this.log.peers.versionOf(id) !== null);
  }

  /** The members that have yet to answer. */
  get unanswered(): readonly ReplicaId[] {
    const { cluster, identity } = this.log;
    return cluster.members.flatMap(({ replicaId: id, role }) =>
      role === 'witness' || id === identity.replicaId || this.progressOf(id).answeredTo >= this.range.end
        ? []
        : id,
    );
  }

  tick(): void {
    for (const id of this.unanswered) {
      const progress = this.progressOf(id);
      progress.waitTicks -= 1;
      if (progress.waitTicks <= 0) this.ask(id, progress);
    }
  }

  /** The member has said all that it knows of this range, and is asked for the rest at once. */
  onAnswer(id: ReplicaId, { first, end }: IndexRange): void {
    const progress = this.progressOf(id);
    if (first > progress.answeredTo || end <= progress.answeredTo) return;
    progress.answeredTo = end;
    progress.waitTicks = 0;
    if (end < this.range.end) this.ask(id, progress);
  }

  /** Asks everyone again, after the usual wait. */
  repeat(): void {
    for (const progress of this.members.values())
      Object.assign(progress, { answeredTo: 0, waitTicks: this.log.toTicks(this.retryMs) });
  }

  private ask(id: ReplicaId, progress: Progress): void {
    if (this.log.peers.versionOf(id) === null) return;
    progress.waitTicks = this.log.toTicks(this.retryMs);
    this.log.peers.send(id, this.queryFor({ first: progress.answeredTo, end: this.range.end }));
  }

  private progressOf(id: ReplicaId): Progress {
    const progress = this.members.get(id) ?? { answeredTo: 0, waitTicks: 0 };
    progress.answeredTo = Math.max(progress.answeredTo, this.range.first);
    this.members.set(id, progress);
    return progress;
  }
}
