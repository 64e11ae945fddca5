/**
 * Tells the leader how many commands each member has yet to apply. Members report their index when it has changed, at most
 * once per heartbeat interval. The reports are messages between hosts, which a release without this class ignores.
 */
import type { ReplicatedLog } from '@kvd/log-core';
import type { MachineState } from '@kvd/machine';
import { readU53, U53_BYTES, writeU53 } from '@kvd/storage';

const TOPIC = 'applied-index';
/** An unchanged index is repeated after this many heartbeat intervals, because a report may be lost. */
const REPEAT_HEARTBEATS = 10;

interface TrackedReplica {
  readonly log: ReplicatedLog;
  /** Null on a witness. */
  readonly state: Pick<MachineState, 'index' | 'metadata'> | null;
}

export class LagTracker {
  /** What the members have reported in the current leadership of this replica. */
  readonly #indexes = new Map<number, number>();
  #reported = { leader: 0, index: 0 };
  #sinceReportMs = 0;

  constructor(private readonly replica: () => TrackedReplica) {}

  /** Called by the Ticker. */
  sample(intervalMs: number): void {
    const { log, state } = this.replica();
    const { leader, isLeading } = log.handle.leadership;
    if (!isLeading) this.#indexes.clear();
    this.#sinceReportMs += intervalMs;
    if (state === null || leader === 0 || isLeading) return;
    const { index } = state;
    const hasChanged = leader !== this.#reported.leader || index !== this.#reported.index;
    if (this.#sinceReportMs < log.handle.options.heartbeatMs * (hasChanged ? 1 : REPEAT_HEARTBEATS)) return;
    const body = Buffer.alloc(U53_BYTES);
    writeU53(body, index, 0);
    if (!log.sendToHost(leader, TOPIC, body)) return;
    this.#reported = { leader, index };
    this.#sinceReportMs = 0;
  }

  onHostMessage(from: number, topic: string, body: Uint8Array): void {
    if (topic === TOPIC && body.length === U53_BYTES) this.#indexes.set(from, readU53(Buffer.from(body), 0));
  }

  /** Null if this replica does not lead, or has no report of that member. */
  lagOf(id: number): number | null {
    const { log, state } = this.replica();
    if (state === null || !log.handle.leadership.isLeading) return null;
    const index = id === log.identity.replicaId ? state.index : this.#indexes.get(id);
    if (index === undefined) return null;
    const { jumps } = state.metadata;
    return Math.max(0, jumps.countThrough(state.index) - jumps.countThrough(index));
  }
}
