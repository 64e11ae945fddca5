/**
 * The replica context plus the components that do a replica's work. Code that drives or describes the components picks
 * its dependencies from this; the components themselves pick from the context (replica-context.ts).
 */
import type { ReplicaContext } from './replica-context.js';
import type { CatchUpServer } from './log/catch-up.js';
import type { MembershipManager } from './membership/membership.js';
import type { RequestServer } from './requests/request-server.js';
import type { ServingStatus } from './serving-status.js';
import type { StateManager } from './state/state-manager.js';
import type { WatchHub } from './watches/watch-hub.js';
import type { WatchAuthorizer } from './watches/watch-authorizer.js';

export interface ReplicaComponents extends ReplicaContext {
  readonly membership: MembershipManager;
  readonly stateManager: StateManager;
  readonly serving: ServingStatus;
  readonly requests: RequestServer;
  readonly watches: WatchHub;
  readonly watchAuthorizer: WatchAuthorizer;
  readonly catchUp: CatchUpServer;
}
