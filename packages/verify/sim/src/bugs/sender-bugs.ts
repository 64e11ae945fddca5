/**
 * Planted bugs in `Sender`, the core of `@kvd/client`.
 *
 * Each is a deliberate defect that the simulator must detect. `name` is an identifier, and `title` describes the defect
 * (bug.ts).
 */
import { Sender, Session } from '@kvd/client/core';
import { type Bug, inClass } from './bug.js';

export const SENDER_BUGS: readonly Bug[] = [
  {
    name: 'lost-is-not-done',
    title: 'a client assumes that an attempt on a broken connection had no effect',
    replicas: 3,
    skipsBackgroundWork: true,
    ...inClass(Sender, 'onLinkLost', (onLinkLost) => (link, nowMs) => {
      const lost = [...link.outstanding.values()];
      onLinkLost(link, nowMs);
      // `uncertain` records that an attempt may have been applied.
      for (const operation of lost) operation.uncertain = false;
    }),
  },
  {
    name: 'forgets-too-early',
    title: 'a client lets the cluster discard results that it is still waiting for',
    replicas: 3,
    ...inClass(Session, 'reportOrigin', (reportOrigin) => () => {
      const origin = reportOrigin();
      // The cluster may discard the results of this session's writes below `lowestUnanswered`.
      return { ...origin, lowestUnanswered: origin.sequence };
    }),
  },
];
