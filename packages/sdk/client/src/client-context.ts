/** The client internals that locks, elections, mirrors and the other higher-level features depend on. */
import type { HeldResources } from './held-resources.js';
import type { Leases } from './lease.js';
import type { WatchOptions } from './options.js';
import type { Reads } from './reads.js';
import type { Watch } from './watch/watch.js';
import type { Writes } from './writes.js';

export interface ClientContext {
  readonly reads: Reads;
  readonly writes: Writes;
  readonly leases: Leases;
  /** Fires when the client is closed or no longer usable. Its reason is the error for all later calls. */
  readonly closedSignal: AbortSignal;
  /** The default timeout of an operation, in ms. */
  readonly timeoutMs: number;
  /** The resources that are released when the client is closed. */
  readonly resources: HeldResources;
  watch(options: WatchOptions): Watch;
}
