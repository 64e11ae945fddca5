/**
 * The type through which a replica's parts are wired together: ReplicaContext (what all parts share, such as options,
 * I/O interfaces and the Paxos core) plus the components that do the replica's work. Code above the components, such as
 * the main loop and the status report, declares its dependencies as a `Pick` of this type. The components themselves
 * pick from ReplicaContext (replica-context.ts).
 */
import type { ReplicaContext } from './replica-context.js';
import type { PurgeCoordinator } from './erasure/purge-coordinator.js';
import type { ReplicaPurger } from './erasure/replica-purger.js';
import type { CatchUpServer } from './log/catch-up.js';
import type { MembershipManager } from './membership/membership.js';
import type { RequestServer } from './requests/request-server.js';
import type { ServingStatus } from './serving-status.js';
import type { SiteTracker } from './sites/site-tracker.js';
import type { FreshnessTracker } from './stale-reads/freshness-tracker.js';
import type { StateManager } from './state/state-manager.js';
import type { WatchHub } from './watches/watch-hub.js';
import type { WatchAuthorizer } from './watches/watch-authorizer.js';

export interface ReplicaComponents extends ReplicaContext {
  /** The sites of the replicas, and the round trips between them. */
  readonly sites: SiteTracker;
  /** How recently the state is known to have been up to date. */
  readonly freshness: FreshnessTracker;
  readonly membership: MembershipManager;
  readonly stateManager: StateManager;
  readonly serving: ServingStatus;
  readonly requests: RequestServer;
  readonly watches: WatchHub;
  readonly watchAuthorizer: WatchAuthorizer;
  readonly catchUp: CatchUpServer;
  readonly purger: ReplicaPurger;
  readonly purgeCoordinator: PurgeCoordinator;
}
