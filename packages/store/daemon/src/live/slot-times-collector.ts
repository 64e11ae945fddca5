/**
 * Collects from all replicas the times at which a log slot reached each stage (arrived, proposed, accepted, durable,
 * chosen, applied), for GET /v1/slots. A replica keeps the times of its latest slots only. A replica that does not
 * respond in time is reported without times.
 */
import type { ReplicaApi } from '@kvd/store-service';
import type { Clock } from '@kvd/host';
import { ScatterGather } from './scatter-gather.js';
import { type SlotTimes, STAGES, stageTimes, type StageTimes } from './slot-times.js';

/** One replica's data for the requested slots, in the order requested. */
export interface SlotTimesReport {
  readonly id: number;
  /** Null if the replica did not respond. An element is null if the replica has no record of that slot. */
  readonly times: readonly (StageTimes | null)[] | null;
  /**
   * For each slot, the ids of the voters that this replica had counted when it saw the slot chosen. Null if this
   * replica was not the leader then, or does not report votes.
   */
  readonly votes: readonly (readonly number[] | null)[];
}

interface SlotTimesRequest {
  readonly slots: readonly number[];
  /** Also looks up the slot that produced this revision, unless it is 0. */
  readonly revision: number;
}

interface SlotTimesResponse {
  /** For each requested slot, its times as an array in the order of STAGES. */
  readonly times: readonly (readonly (number | null)[] | null)[];
  readonly votes: readonly (readonly number[] | null)[];
  /** The slot that produced the requested revision. Null if unknown, or if no revision was requested. */
  readonly slot: number | null;
}

/** The topic names are part of the protocol between replicas. */
const TOPICS = { request: 'slots-asked', response: 'slots-told' };

export class SlotTimesCollector {
  readonly #replica: Pick<ReplicaApi, 'status' | 'sendToHost'>;
  readonly #times: SlotTimes;
  readonly #scatterGather: ScatterGather<SlotTimesRequest, SlotTimesResponse>;

  constructor(replica: Pick<ReplicaApi, 'status' | 'sendToHost'>, times: SlotTimes, clock: Clock) {
    this.#replica = replica;
    this.#times = times;
    this.#scatterGather = new ScatterGather(replica, clock, TOPICS, ({ slots, revision }) => ({
      times: slots.map((slot) => packed(times.timesOf(slot))),
      votes: this.#votesOf(slots),
      slot: revision === 0 ? null : times.slotOf(revision),
    }));
  }

  async timesOf(slots: readonly number[]): Promise<readonly SlotTimesReport[]> {
    const responses = await this.#scatterGather.query({ slots, revision: 0 });
    const { id: self, members } = this.#replica.status();
    return members.map(({ id }) => {
      if (id === self)
        return { id, times: slots.map((slot) => this.#times.timesOf(slot)), votes: this.#votesOf(slots) };
      const response = responses.get(id);
      return { id, times: response?.times.map(unpackTimes) ?? null, votes: response?.votes ?? [] };
    });
  }

  /** Returns the slot that produced a revision, or null if no replica has a record of it. */
  async slotOf(revision: number): Promise<number | null> {
    const localSlot = this.#times.slotOf(revision);
    if (localSlot !== null) return localSlot;
    for (const { slot } of (await this.#scatterGather.query({ slots: [], revision })).values())
      if (slot !== null) return slot;
    return null;
  }

  /** Handles a message from the daemon of another replica. */
  onHostMessage(from: number, topic: string, body: Uint8Array): void {
    this.#scatterGather.onHostMessage(from, topic, body);
  }

  #votesOf(slots: readonly number[]): (readonly number[] | null)[] {
    return slots.map((slot) => this.#times.votesOf(slot));
  }
}

function packed(times: StageTimes | null): (number | null)[] | null {
  return times === null ? null : STAGES.map((stage) => times[stage]);
}

function unpackTimes(packed: readonly (number | null)[] | null): StageTimes | null {
  return packed && stageTimes((_, index) => packed[index] ?? null);
}
