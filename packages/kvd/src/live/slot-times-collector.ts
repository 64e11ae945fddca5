/**
 * Collects from all replicas the times at which a slot reached each stage. A replica keeps the times of its latest
 * slots only. One that does not respond in time is reported as silent.
 */
import type { ReplicaApi } from '@kvd/replica';
import type { Clock } from '../time/clock.js';
import { ScatterGather } from './scatter-gather.js';
import { type SlotTimes, STAGES, stageTimes, type StageTimes } from './slot-times.js';

/** One replica's data for the requested slots, in the order requested. */
export interface SlotTimesReport {
  readonly id: number;
  /** Null if the replica did not respond. */
  readonly times: readonly (StageTimes | null)[] | null;
  /**
   * For each slot, the votes that the replica had counted when it saw the slot chosen. Null if it was not the leader
   * then, or does not report them.
   */
  readonly votes: readonly (readonly number[] | null)[];
}

interface SlotTimesRequest {
  readonly slots: readonly number[];
  /** Also looks up the slot that produced this revision, unless it is 0. */
  readonly revision: number;
}

interface SlotTimesResponse {
  readonly times: readonly (readonly (number | null)[] | null)[];
  /** Absent in responses from release 0.1.0. */
  readonly votes?: readonly (readonly number[] | null)[];
  readonly slot: number | null;
}

const TOPICS = { asked: 'slots-asked', told: 'slots-told' };

export class SlotTimesCollector {
  readonly #replica: Pick<ReplicaApi, 'status' | 'tellOwner'>;
  readonly #times: SlotTimes;
  readonly #others: ScatterGather<SlotTimesRequest, SlotTimesResponse>;

  constructor(replica: Pick<ReplicaApi, 'status' | 'tellOwner'>, times: SlotTimes, clock: Clock) {
    this.#replica = replica;
    this.#times = times;
    this.#others = new ScatterGather(replica, clock, TOPICS, ({ slots, revision }) => ({
      times: slots.map((slot) => packed(times.timesOf(slot))),
      votes: this.#votesOf(slots),
      slot: revision === 0 ? null : times.slotOf(revision),
    }));
  }

  async timesOf(slots: readonly number[]): Promise<readonly SlotTimesReport[]> {
    const answers = await this.#others.ask({ slots, revision: 0 });
    const { id: self, members } = this.#replica.status();
    return members.map(({ id }) => {
      if (id === self)
        return { id, times: slots.map((slot) => this.#times.timesOf(slot)), votes: this.#votesOf(slots) };
      const answer = answers.get(id);
      return { id, times: answer?.times.map(unpacked) ?? null, votes: answer?.votes ?? [] };
    });
  }

  /** Returns the slot that produced a revision, or null if no replica has a record of it. */
  async slotOf(revision: number): Promise<number | null> {
    const own = this.#times.slotOf(revision);
    if (own !== null) return own;
    for (const { slot } of (await this.#others.ask({ slots: [], revision })).values())
      if (slot !== null) return slot;
    return null;
  }

  /** Handles a message from the daemon of another replica. */
  onOwnerMessage(from: number, topic: string, body: Uint8Array): void {
    this.#others.onOwnerMessage(from, topic, body);
  }

  #votesOf(slots: readonly number[]): (readonly number[] | null)[] {
    return slots.map((slot) => this.#times.votesOf(slot));
  }
}

function packed(times: StageTimes | null): (number | null)[] | null {
  return times === null ? null : STAGES.map((stage) => times[stage]);
}

function unpacked(packed: readonly (number | null)[] | null): StageTimes | null {
  return packed && stageTimes((_, index) => packed[index] ?? null);
}
