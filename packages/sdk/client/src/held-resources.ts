/** Tracks the resources that a client releases when it closes, such as semaphore permits and group memberships. */
import { KvdError } from '@kvd/store-protocol';
import { nextTurn } from '@kvd/socket';
import { settlesWithin } from './timeouts.js';

/** How long close() waits for the cluster. Anything not released by then is released when its lease expires. */
const RELEASE_TIMEOUT_MS = 1_000;

export class HeldResources {
  private readonly held = new Set<() => Promise<unknown>>();
  private releasing: Promise<void> | null = null;

  /**
   * Registers a callback that releases a resource when the client closes. Returns a function that unregisters it.
   * @throws KvdError KVD_CLOSED: the client is closing
   */
  add(release: () => Promise<unknown>): () => void {
    if (this.releasing !== null) throw new KvdError('KVD_CLOSED', 'the client was closed');
    this.held.add(release);
    return () => void this.held.delete(release);
  }

  /**
   * Waits for `finish` (the client's in-flight writes), then releases all resources. Each of the two stages may take
   * `stageMs`. Later calls return the same promise. Never rejects.
   */
  releaseAll(finish: () => Promise<void>, stageMs = RELEASE_TIMEOUT_MS): Promise<void> {
    this.releasing ??= (async () => {
      // `queue.add()` batches jobs until the end of this turn of the event loop. Let those be sent first.
      await nextTurn();
      await settlesWithin(finish(), stageMs);
      await settlesWithin(Promise.allSettled([...this.held].map((release) => release())), stageMs);
    })();
    return this.releasing;
  }
}
