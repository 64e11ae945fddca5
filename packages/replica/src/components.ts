/**
 * The replica context plus the components that do a replica's work. Code that drives or describes the components picks
 * its dependencies from this; the components themselves pick from the context (replica-context.ts).
 */
import type { ReplicaContext } from './replica-context.js';
import type { CatchUp } from './log/catch-up.js';
import type { Membership } from './membership/membership.js';
import type { RequestServer } from './requests/request-server.js';
import type { Serving } from './serving-status.js';
import type { StateKeeper } from './state/state-manager.js';
import type { WatchHub } from './watches/watch-hub.js';
import type { WatchRights } from './watches/watch-authorizer.js';

export interface ReplicaComponents extends ReplicaContext {
  readonly membership: Membership;
  readonly keeper: StateKeeper;
  readonly serving: Serving;
  readonly requests: RequestServer;
  readonly watches: WatchHub;
  readonly watchRights: WatchRights;
  readonly catchUp: CatchUp;
}
