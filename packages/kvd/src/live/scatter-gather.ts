/** Scatter-gather: sends a query to the daemons of all other members, and waits briefly for their responses. */
import type { ReplicaApi } from '@kvd/replica';
import type { Clock } from '../time/clock.js';

/** The message topics of the request (`asked`) and of the response (`told`). */
interface Topics {
  readonly asked: string;
  readonly told: string;
}

interface PendingQuery<Answer> {
  readonly missing: Set<number>;
  readonly answers: Map<number, Answer>;
  readonly end: () => void;
}

const WAIT_MS = 1_000;

export class ScatterGather<Question extends object, Answer extends object> {
  readonly #replica: Pick<ReplicaApi, 'status' | 'tellOwner'>;
  readonly #clock: Clock;
  readonly #topics: Topics;
  readonly #answer: (question: Question) => Answer;
  readonly #waiting = new Map<number, PendingQuery<Answer>>();
  #questions = 0;

  /** @param answer computes this replica's response to another replica's query */
  constructor(
    replica: Pick<ReplicaApi, 'status' | 'tellOwner'>,
    clock: Clock,
    topics: Topics,
    answer: (question: Question) => Answer,
  ) {
    this.#replica = replica;
    this.#clock = clock;
    this.#topics = topics;
    this.#answer = answer;
  }

  /** Returns the responses by member. Members that do not respond in time are omitted. */
  ask(question: Question): Promise<ReadonlyMap<number, Answer>> {
    this.#questions += 1;
    const id = this.#questions;
    const body = Buffer.from(JSON.stringify({ ...question, id }));
    const { id: self, members } = this.#replica.status();
    const recipients = members.filter(
      (member) => member.id !== self && this.#replica.tellOwner(member.id, this.#topics.asked, body),
    );
    const answers = new Map<number, Answer>();
    if (recipients.length === 0) return Promise.resolve(answers);
    return new Promise((resolve) => {
      const end = (): void => {
        timer.cancel();
        this.#waiting.delete(id);
        resolve(answers);
      };
      const timer = this.#clock.after(WAIT_MS, end);
      this.#waiting.set(id, { missing: new Set(recipients.map((member) => member.id)), answers, end });
    });
  }

  /** Handles a message from the daemon of another replica. */
  onOwnerMessage(from: number, topic: string, body: Uint8Array): void {
    if (topic === this.#topics.asked) {
      const question = JSON.parse(Buffer.from(body).toString()) as Question & { readonly id: number };
      const answer = { ...this.#answer(question), id: question.id };
      this.#replica.tellOwner(from, this.#topics.told, Buffer.from(JSON.stringify(answer)));
    } else if (topic === this.#topics.told) {
      const answer = JSON.parse(Buffer.from(body).toString()) as Answer & { readonly id: number };
      const waiting = this.#waiting.get(answer.id);
      if (waiting?.missing.delete(from) !== true) return;
      waiting.answers.set(from, answer);
      if (waiting.missing.size === 0) waiting.end();
    }
  }
}
