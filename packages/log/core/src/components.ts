/**
 * The type through which a replica's parts are wired together: ReplicaContext (what all parts share, such as options,
 * I/O interfaces and the Paxos core) plus the components that do the replica's work. Code above the components, such as
 * the main loop and the status report, declares its dependencies as a `Pick` of this type. The components themselves
 * pick from ReplicaContext (replica-context.ts).
 */
import type { ReplicaContext } from './replica-context.js';
import type { CatchUpServer } from './log/catch-up.js';
import type { LogRepairer } from './log/log-repairer.js';
import type { Scrubber } from './log/scrubber.js';
import type { MembershipManager } from './membership/membership.js';
import type { ServingStatus } from './serving-status.js';
import type { SiteTracker } from './sites/site-tracker.js';
import type { FreshnessTracker } from './stale-reads/freshness-tracker.js';
import type { StateManager } from './state/state-manager.js';
import type { RequestRouter } from './requests/request-router.js';

export interface ReplicaComponents extends ReplicaContext {
  /** The sites of the replicas, and the round trips between them. */
  readonly sites: SiteTracker;
  /** How recently the state is known to have been up to date. */
  readonly freshness: FreshnessTracker;
  readonly membership: MembershipManager;
  readonly stateManager: StateManager;
  readonly serving: ServingStatus;
  readonly requests: RequestRouter;
  readonly catchUp: CatchUpServer;
  readonly repairer: LogRepairer;
  readonly scrubber: Scrubber;
}
