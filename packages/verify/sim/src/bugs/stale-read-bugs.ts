/**
 * Planted bugs in the bounds of stale reads (safety rule S13 of PROTOCOL.md).
 *
 * Each is a deliberate defect that the simulator must detect. `name` is an identifier, `title` describes the defect,
 * and `scenario` names the runs that expose it (bug.ts). The last argument of `wrap()` has the form `(original) =>
 * replacement`.
 */
import { RevisionFloor } from '@kvd/client/core';
import { type Bug, inClass } from './bug.js';
import { wrap } from './patch.js';

export const STALE_READ_BUGS: readonly Bug[] = [
  {
    name: 'staleness-bound-exceeded',
    title: 'a proof of freshness counts from its arrival, and not from when it was requested',
    scenario: 'bounded-reads-at-paused-follower',
    replica: (
      {
        ports,
        log: {
          internals: { freshness },
        },
      },
      context,
    ) => {
      let latest = { arrivedMs: Number.NEGATIVE_INFINITY, slot: 0 };
      wrap(freshness, 'onProof', (onProof) => (proof) => {
        latest = { arrivedMs: context.now(), slot: proof.slot };
        onProof(proof);
      });
      wrap(
        freshness,
        'isWithin',
        (isWithin) => (maxStalenessMs) =>
          isWithin(maxStalenessMs) ||
          (latest.slot <= ports.state.appliedThrough && context.now() - latest.arrivedMs < maxStalenessMs),
      );
    },
  },
  {
    name: 'freshness-without-round',
    title: 'a deposed leader proves freshness without a heartbeat round that a quorum has confirmed',
    scenario: 'bounded-reads-at-deposed-leader',
    replica: ({
      log: {
        internals: { freshness },
      },
    }) => {
      wrap(freshness.prover, 'isConfirmed', () => () => true);
    },
  },
  {
    name: 'read-goes-back',
    title: 'a replica serves a stale read before it has the revision that the client has already seen',
    scenario: 'bounded-reads-at-deposed-leader',
    replica: ({ requests }) => {
      wrap(requests.staleReads, 'hasRevision', () => () => true);
    },
  },
  {
    name: 'floor-ignores-writes',
    title: "a client's own writes do not raise the revision that its stale reads must see",
    scenario: 'bounded-reads-at-deposed-leader',
    ...inClass(RevisionFloor, 'observe', (observe) => (response) => {
      if (response.type !== 'result') observe(response);
    }),
  },
];
