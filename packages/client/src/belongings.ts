/** What a client gives back when it is closed, such as permits and memberships. */
import { setImmediate as nextTurn } from 'node:timers/promises';
import { KvdError } from '@kvd/protocol';
import { settlesWithin } from './timeouts.js';

/** How long close() waits for the cluster. What was not given back by then ends with its lease. */
const GIVE_BACK_MS = 1_000;

export class Belongings {
  private readonly held = new Set<() => Promise<unknown>>();
  private ending: Promise<void> | null = null;

  /**
   * Calls `giveBack` when the client is closed. Returns a function that cancels this.
   * @throws KvdError KVD_CLOSED: the client is being closed
   */
  add(giveBack: () => Promise<unknown>): () => void {
    if (this.ending !== null) throw new KvdError('KVD_CLOSED', 'the client was closed');
    this.held.add(giveBack);
    return () => void this.held.delete(giveBack);
  }

  /** Waits for what `finish` finishes, then gives back everything. Each stage gets `stageMs`. Never rejects. */
  giveBackAll(finish: () => Promise<void>, stageMs = GIVE_BACK_MS): Promise<void> {
    this.ending ??= (async () => {
      // Jobs that were added in this turn are sent at its end.
      await nextTurn();
      await settlesWithin(finish(), stageMs);
      await settlesWithin(Promise.allSettled([...this.held].map((giveBack) => giveBack())), stageMs);
    })();
    return this.ending;
  }
}
