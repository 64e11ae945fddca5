/**
 * Lists the steps, transactions and children that a handler has called in reaction to an error, and that a request to cancel has kept from
 * running, as the last entry of the job's history. They may be compensations, whose errors the handler may have discarded.
 * The entry is no outcome, so a replay ignores it.
 */
import { type Call, NAME_SHOWN_MAX, SKIPPED_STEP } from './call.js';
import type { CallContext } from './context.js';

const NAMES_MAX = 500;

export class SkippedCalls {
  /** The JSON text that the history has. */
  stored: string | undefined;
  private readonly names = new Set<string>();

  constructor(private readonly context: CallContext) {}

  add({ name }: Call): void {
    if (this.names.size < NAMES_MAX) this.names.add(name.slice(0, NAME_SHOWN_MAX));
  }

  /** Must be called before the job ends. */
  save(): void {
    const { context } = this;
    const { store } = context;
    const result = JSON.stringify([...this.names]);
    if (this.names.size === 0 || result === this.stored || store.isFull) return;
    const name = SKIPPED_STEP;
    context.writes.add({
      bytes: Buffer.byteLength(result),
      operations: () =>
        store.operationsFor([
          { name, result, event: { type: 'step', call: name, after: store.seenSequence } },
        ]),
      onCommitted: () => {
        this.stored = result;
      },
      onFailed: (error) => context.failAttempt(error),
    });
  }
}
