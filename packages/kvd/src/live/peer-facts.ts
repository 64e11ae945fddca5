/**
 * Asks the other replicas now and then what time they have, how large their state is, and who reads the log. Nothing that
 * keeps data safe depends on it: a wrong clock gives wrong times in the history, the size says how long a copy of the state
 * will take, and the log is kept for an archive that may come here next.
 */
import type { LogReaders, ReaderReport } from '../archive/log-readers.js';
import type { Clock, Timer } from '../clock.js';

interface PeerFactsPorts {
  /** The replicas that are connected now. */
  readonly peers: () => readonly number[];
  readonly tellOwner: (to: number, topic: string, body: Uint8Array) => boolean;
  /** The size of the state here. */
  readonly stateBytes: () => number;
  readonly readers: LogReaders;
  readonly clock: Clock;
  readonly nowMs: () => number;
}

interface Question {
  readonly askedMs: number;
}

interface Answer extends Question {
  readonly wallMs: number;
  readonly stateBytes: number;
  readonly readers: readonly ReaderReport[];
}

interface Facts {
  /** By how much the clock here is ahead. */
  readonly aheadMs: number;
  readonly stateBytes: number;
}

const QUESTION = 'facts-asked';
const ANSWER = 'facts-told';
const FIRST_MS = 2_000;
const PAUSE_MS = 5_000;
/** An answer that took longer says little about the time. */
const ROUND_TRIP_MS_MAX = 1_000;

export class PeerFacts {
  readonly #ports: PeerFactsPorts;
  readonly #known = new Map<number, Facts>();
  #timer: Timer | null = null;

  constructor(ports: PeerFactsPorts) {
    this.#ports = ports;
  }

  start(pauseMs = FIRST_MS): void {
    this.#timer = this.#ports.clock.after(pauseMs, () => {
      this.#ask();
      const sizes = [...this.#known.values()].map(({ stateBytes }) => stateBytes);
      // A size is measured in the background, after the first question about it.
      this.start(sizes.length === 0 || sizes.includes(0) ? FIRST_MS : PAUSE_MS);
    });
  }

  stop(): void {
    this.#timer?.cancel();
  }

  /** By how much this clock is ahead of most of the cluster's. Null: nobody has answered. */
  get clockOffsetMs(): number | null {
    if (this.#known.size === 0) return null;
    const sorted = [0, ...[...this.#known.values()].map(({ aheadMs }) => aheadMs)].sort((a, b) => a - b);
    const middle = sorted.length / 2;
    const around = sorted.slice(Math.ceil(middle) - 1, Math.floor(middle) + 1);
    return Math.round(around.reduce((sum, each) => sum + each, 0) / around.length);
  }

  /** 0: not known. */
  stateBytesOf(id: number): number {
    return this.#known.get(id)?.stateBytes ?? 0;
  }

  onOwnerMessage(from: number, topic: string, body: Uint8Array): void {
    const { nowMs, stateBytes, readers, tellOwner } = this.#ports;
    if (topic === QUESTION) {
      const { askedMs } = JSON.parse(Buffer.from(body).toString()) as Question;
      const facts = { wallMs: nowMs(), stateBytes: stateBytes(), readers: readers.report() };
      const answer: Answer = { askedMs, ...facts };
      tellOwner(from, ANSWER, Buffer.from(JSON.stringify(answer)));
    } else if (topic === ANSWER) {
      const {
        askedMs,
        wallMs,
        stateBytes: bytes,
        readers: told,
      } = JSON.parse(Buffer.from(body).toString()) as Answer;
      const now = nowMs();
      readers.hear(told);
      if (now - askedMs <= ROUND_TRIP_MS_MAX)
        this.#known.set(from, { stateBytes: bytes, aheadMs: (askedMs + now) / 2 - wallMs });
    }
  }

  #ask(): void {
    const peers = this.#ports.peers();
    for (const id of this.#known.keys()) if (!peers.includes(id)) this.#known.delete(id);
    const question: Question = { askedMs: this.#ports.nowMs() };
    for (const id of peers) this.#ports.tellOwner(id, QUESTION, Buffer.from(JSON.stringify(question)));
  }
}
