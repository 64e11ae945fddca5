/** The dependencies of the membership code on the rest of the replica. */
import type { Slot } from '@kvd/paxos';
import type { ReplicaContext } from '../replica-context.js';
import type { ReplicaFailure } from '../api.js';
import type { PendingRequest } from '../requests/pending-request.js';
import type { SiteTracker } from '../sites/site-tracker.js';

export interface MembershipDependencies
  extends Pick<
    ReplicaContext,
    | 'identity'
    | 'options'
    | 'ports'
    | 'service'
    | 'tracer'
    | 'node'
    | 'logDriver'
    | 'neighbors'
    | 'versions'
    | 'traffic'
    | 'slowMs'
    | 'isDiskFull'
    | 'toTicks'
  > {
  readonly sites: SiteTracker;
  /** True if this replica could serve as the leader now. */
  readonly canLead: () => boolean;
  /** The slot through which this replica has every chosen value on its disk. */
  readonly durableThrough: () => Slot;
  readonly appliedThrough: () => Slot;
  /** Retries a request, here or at the next leader. */
  readonly retryRequest: (pending: PendingRequest, reason: string) => void;
  readonly onFailure: (failure: ReplicaFailure) => void;
}
