/**
 * Asks the peers which commands were rejected, where this replica's command index lacks that: a machine with storage of its own
 * has applied them just before a crash, or the machine has diverged. It uses the messages of index-repairer.ts.
 *
 * Readers wait while a connected member may still answer. They do not wait for one that is down, and then get no outcome.
 */
import type { LogHandle } from '@kvd/log-core';
import type { ReplicaId, Slot } from '@kvd/paxos';
import { messageOf, supports } from '@kvd/protocol';
import type { Message } from '../wire.js';
import { hasAllOutcomes, withOutcomesFrom } from './index-records.js';
import type { MachineState } from './machine-state.js';
import { OutcomeTable } from './outcome-runs.js';

const RETRY_MS = 500;
/** A member that has no record may only be behind, so it is asked again. */
const ATTEMPTS_MAX = 10;

interface Progress {
  /** The member has sent its records through this slot. */
  through: Slot;
  attempts: number;
  waitTicks: number;
}

interface Search {
  previousSlot: Slot;
  readonly slot: Slot;
  readonly members: Map<ReplicaId, Progress>;
}

export class OutcomeRepairer {
  private searches: Search[] = [];
  private isStoring = false;

  constructor(
    private readonly log: LogHandle,
    private readonly state: MachineState,
  ) {}

  /** No connected member is being asked about a slot through this one. */
  get settledThrough(): Slot {
    this.beginSearches();
    let through = Number.POSITIVE_INFINITY;
    for (const search of this.searches)
      if (this.membersToAsk(search).some((id) => this.isConnected(id)))
        through = Math.min(through, search.previousSlot);
    return through;
  }

  tick(): void {
    this.beginSearches();
    if (this.isStoring || this.log.cluster.members.length === 0) return;
    this.searches = this.searches.filter((search) => this.membersToAsk(search).length > 0);
    for (const search of this.searches)
      for (const id of this.membersToAsk(search)) if (this.isConnected(id)) this.ask(search, id);
  }

  onReply(from: ReplicaId, reply: Message<'index-reply'>): void {
    const search = this.searches.find(({ members }) => members.get(from)?.through === reply.querySlot);
    if (search === undefined || reply.slot === 0 || this.isStoring || this.log.state.isDisputed) return;
    this.isStoring = true;
    void this.store(search, from, reply)
      // The member is asked again.
      .catch((error: unknown) =>
        this.state.ports.trace.event('warn', 'log-repair-failed', { reason: messageOf(error) }),
      )
      .finally(() => (this.isStoring = false));
  }

  private beginSearches(): void {
    for (const range of this.state.commands.lackingOutcomes.splice(0))
      this.searches.push({ ...range, members: new Map() });
  }

  private membersToAsk({ previousSlot, slot, members }: Search): readonly ReplicaId[] {
    const { cluster, identity } = this.log;
    if (previousSlot >= slot || !supports(cluster.version, 'recorded-outcomes')) return [];
    const isDone = (progress?: Progress): boolean =>
      progress !== undefined && (progress.through >= slot || progress.attempts > ATTEMPTS_MAX);
    return cluster.members.flatMap(({ replicaId, role }) =>
      role === 'witness' || replicaId === identity.replicaId || isDone(members.get(replicaId))
        ? []
        : replicaId,
    );
  }

  private isConnected(id: ReplicaId): boolean {
    return supports(this.log.peers.versionOf(id) ?? 0, 'recorded-outcomes');
  }

  private ask({ previousSlot, slot, members }: Search, id: ReplicaId): void {
    const progress = members.get(id) ?? { through: previousSlot, attempts: 0, waitTicks: 0 };
    members.set(id, progress);
    progress.waitTicks -= 1;
    if (progress.waitTicks > 0) return;
    progress.waitTicks = this.log.toTicks(RETRY_MS);
    progress.attempts += 1;
    progress.through = Math.max(progress.through, previousSlot);
    this.log.peers.send<Message>(id, { type: 'index-query', previousSlot: progress.through, slot });
  }

  private async store(search: Search, from: ReplicaId, reply: Message<'index-reply'>): Promise<void> {
    const records = reply.pages.flatMap(({ slots }) => slots);
    const theirs = new OutcomeTable(records.flatMap(({ outcomes }) => outcomes));
    await this.state.commands.amend(reply, (applied) => withOutcomesFrom(applied, theirs));
    search.members.set(from, { through: reply.slot, attempts: 0, waitTicks: 0 });
    if (reply.previousSlot <= search.previousSlot && records.every(hasAllOutcomes))
      search.previousSlot = Math.max(search.previousSlot, reply.slot);
  }
}
