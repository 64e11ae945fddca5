/** A single replica whose peers the test plays. */
import type { Message } from '../../src/messages.js';
import { PaxosNode } from '../../src/node.js';
import { Disk } from './disk.js';
import { ballot, CLUSTER_ID, identity, member } from './literals.js';
import type { RecoveredLog, ReplicaId, Value } from '../../src/types.js';

export const IDS = [1, 2, 3];

/** Replica 2 with its disk. The test simulates all other replicas. */
export class Alone {
  readonly disk: Disk;
  readonly node: PaxosNode;
  readonly sent: Message[] = [];
  /** The replicas to which it sent fetch requests. */
  readonly asked: ReplicaId[] = [];
  /** The replicas from which it wanted a snapshot. */
  readonly snapshotSources: ReplicaId[] = [];
  /** The result of every random draw: 0 selects the first option, 0.99 the last. */
  draw = 0;
  private after: Message[] = [];

  constructor(log: RecoveredLog = member(2, IDS), mayBootstrap = true, mayServe = () => true) {
    this.disk = new Disk(log);
    this.node = new PaxosNode(
      {
        identity: log.identity,
        initialMembers: IDS.map((id) => ({ id, address: `replica-${id}:15000` })),
        newClusterId: CLUSTER_ID,
        mayBootstrap,
        alpha: 8,
        mayServe,
        timing: { electionTicks: 10, heartbeatTicks: 3 },
        inFlightSlots: 4,
        random: () => this.draw,
      },
      log,
    );
  }

  hear(from: ReplicaId, message: Message, writeNumber = 1, life = 0): void {
    this.node.step({ type: 'message', from: identity(from, life), writeNumber, message });
  }

  accept(slot: number, value: Value, chosenThrough = 1): void {
    this.hear(1, { type: 'accept', ballot: ballot(1, 1), slot, value, chosenThrough });
  }

  heartbeat(chosenThrough: number): void {
    const digest = { slot: 0, hash: '' };
    this.hear(1, { type: 'heartbeat', ballot: ballot(1, 1), round: 1, chosenThrough, digest });
  }

  /** Performs the node's pending output. Returns true if a write was started. */
  begin(): boolean {
    const ready = this.node.takeReady();
    if (!ready) return false;
    this.sent.push(...ready.send.map(({ message }) => message));
    for (const { to, message } of ready.send) if (message.type === 'fetch') this.asked.push(...to);
    if (ready.snapshotFrom !== null) this.snapshotSources.push(ready.snapshotFrom);
    const waiting = ready.sendAfterPersist.map(({ message }) => message);
    if (!ready.persist) this.sent.push(...waiting);
    else this.after = waiting;
    if (ready.persist)
      this.pending = () => this.disk.commit(ready.persist as NonNullable<typeof ready.persist>);
    return ready.persist !== null;
  }

  /** Completes the write in flight. */
  end(): void {
    this.pending();
    this.sent.push(...this.after);
    this.node.step({ type: 'persisted', writeNumber: this.disk.writeNumber });
  }

  write(): void {
    while (this.begin()) this.end();
  }

  tick(ticks: number): void {
    for (let i = 0; i < ticks; i += 1) {
      this.node.step({ type: 'tick' });
      this.write();
    }
  }

  types(): string[] {
    return this.sent.map((message) => message.type);
  }

  private pending: () => void = () => undefined;
}
