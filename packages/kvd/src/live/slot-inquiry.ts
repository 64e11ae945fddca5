/**
 * Asks all replicas at which times a slot reached each stage. A replica keeps the times of its latest slots only.
 * One that does not answer soon counts as silent.
 */
import type { ReplicaApi } from '@kvd/replica';
import type { Clock } from '../clock.js';
import { Inquiry } from './inquiry.js';
import { type SlotTimes, STAGES, stageTimes, type StageTimes } from './slot-times.js';

/** What one replica knows about the slots in question, in their order. */
export interface Told {
  readonly id: number;
  /** Null: it did not answer. */
  readonly times: readonly (StageTimes | null)[] | null;
  /**
   * The votes that the replica had counted when it found each slot chosen. Null: it did not lead then, or does
   * not say.
   */
  readonly votes: readonly (readonly number[] | null)[];
}

interface Question {
  readonly slots: readonly number[];
  /** Asks for the slot that made this revision; 0: asks for none. */
  readonly revision: number;
}

interface Answer {
  readonly times: readonly (readonly (number | null)[] | null)[];
  /** Missing from answers of release 0.1.0. */
  readonly votes?: readonly (readonly number[] | null)[];
  readonly slot: number | null;
}

const TOPICS = { asked: 'slots-asked', told: 'slots-told' };

export class SlotInquiry {
  readonly #replica: Pick<ReplicaApi, 'status' | 'tellOwner'>;
  readonly #times: SlotTimes;
  readonly #others: Inquiry<Question, Answer>;

  constructor(replica: Pick<ReplicaApi, 'status' | 'tellOwner'>, times: SlotTimes, clock: Clock) {
    this.#replica = replica;
    this.#times = times;
    this.#others = new Inquiry(replica, clock, TOPICS, ({ slots, revision }) => ({
      times: slots.map((slot) => packed(times.timesOf(slot))),
      votes: this.#votesOf(slots),
      slot: revision === 0 ? null : times.slotOf(revision),
    }));
  }

  async timesOf(slots: readonly number[]): Promise<readonly Told[]> {
    const answers = await this.#others.ask({ slots, revision: 0 });
    const { id: self, members } = this.#replica.status();
    return members.map(({ id }) => {
      if (id === self)
        return { id, times: slots.map((slot) => this.#times.timesOf(slot)), votes: this.#votesOf(slots) };
      const answer = answers.get(id);
      return { id, times: answer?.times.map(unpacked) ?? null, votes: answer?.votes ?? [] };
    });
  }

  /** The slot that made a revision. Null: no replica remembers it. */
  async slotOf(revision: number): Promise<number | null> {
    const own = this.#times.slotOf(revision);
    if (own !== null) return own;
    for (const { slot } of (await this.#others.ask({ slots: [], revision })).values())
      if (slot !== null) return slot;
    return null;
  }

  /** Called when a message came from the daemon of another replica. */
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
