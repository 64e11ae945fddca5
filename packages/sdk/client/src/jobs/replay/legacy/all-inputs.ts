/**
 * Observes the ordinary promises that a workflow passes to one `Promise.all()` or `allSettled()`. Each is awaited by a function
 * whose name becomes a mark if the whole fails, so that the waits inside them count as abandoned (continuations.ts).
 *
 * Unlike race-inputs.ts, this ends no async stack trace, and costs little in a large fan-out. An input that is awaited again has a
 * second subscriber, so the next trace ends before the mark.
 */
import { CallPromise, type Use } from './call-promise.js';
import { newMarkName, setMark } from './continuations.js';
import { isPlainPromise } from './race-inputs.js';
import type { ReactingHandler } from './reacting.js';

class AbandonedPromise extends CallPromise<unknown> {
  /** It has the age of the inputs that it stands for. */
  constructor(override readonly serial: number) {
    super(() => undefined, new Set());
  }

  override get demand(): Use {
    return 'abandoned';
  }
}

export class AllInputs {
  private readonly name = newMarkName();
  private readonly serial = ++CallPromise.lastSerial;
  private follow: ((input: Promise<unknown>) => Promise<unknown>) | undefined;
  private pending = 0;
  /** Set once the whole has failed. */
  private mark: AbandonedPromise | undefined;

  constructor(
    private readonly handler: ReactingHandler,
    private readonly canFail: boolean,
  ) {}

  /** Returns what the combinator has to subscribe to. */
  observe(input: unknown): unknown {
    if (!isPlainPromise(input)) return input;
    this.pending += 1;
    this.follow ??= {
      [this.name]: async (promise: Promise<unknown>): Promise<unknown> => {
        try {
          const value = await promise;
          this.onSettled(false);
          return value;
        } catch (error) {
          if (this.mark !== undefined) this.handler.onLoserRejected({ promise, serial: this.serial }, error);
          this.onSettled(this.canFail);
          throw error;
        }
      },
    }[this.name];
    return this.follow?.(input);
  }

  private onSettled(failsWhole: boolean): void {
    this.pending -= 1;
    if (failsWhole) this.onFailed();
  }

  onFailed(): void {
    if (this.mark !== undefined || this.pending === 0) return;
    this.mark = new AbandonedPromise(this.serial);
    setMark(this.name, this.mark);
  }
}
