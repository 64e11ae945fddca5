/** For runs whose every message is scripted or recorded. */
import type { ReplicatedLog } from '@kvd/log-core';
import { overrideProperty } from './patch.js';

/** Makes a log that has not started compare states as below cluster version 10, which takes no heartbeats of its own. */
export function compareAtFixedSlots({ internals }: ReplicatedLog): void {
  const detector = internals.stateManager.divergence as unknown as {
    isPolling: boolean;
    unconfirmedThrough: null;
  };
  overrideProperty(detector, 'isPolling', () => false);
  overrideProperty(detector, 'unconfirmedThrough', () => null);
}
