/**
 * Decides when the handlers of delivered jobs start, if they need not wait for a start report (rule J7).
 *
 * They start after the worker's next long poll has been written to the socket, because that confirms their receipt. A large
 * delivery starts in waves, and the completions of one wave are sent before the next begins. The cluster then commits one
 * wave while the worker runs the other, instead of each waiting for the other in turn.
 */
import { nextTurn } from '@kvd/socket';

/** Smaller waves would cost more in commits than they save in waiting. */
const WAVE_JOBS_MIN = 16;
const WAVES = 2;

export class StartGate {
  private readonly waveJobsMax: number;
  /** Resolves when the latest wave may start. */
  private wave: Promise<void> = Promise.resolve();
  private freePlaces = 0;

  constructor(concurrency: number) {
    this.waveJobsMax = Math.max(WAVE_JOBS_MIN, Math.ceil(concurrency / WAVES));
  }

  /** Resolves when one more handler may start. */
  wait(): Promise<void> {
    if (this.freePlaces === 0) {
      this.freePlaces = this.waveJobsMax;
      const wave: Promise<void> = this.wave.then(async () => {
        // Completions are batched in one turn, and a request is written to the socket in the next.
        await nextTurn();
        if (this.wave === wave) this.freePlaces = 0;
        await nextTurn();
        await nextTurn();
      });
      this.wave = wave;
    }
    this.freePlaces -= 1;
    return this.wave;
  }
}
