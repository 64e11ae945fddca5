/**
 * Planted bugs in the Paxos core: the handling of promises, votes, ballots and chosen values.
 *
 * Each is a deliberate defect that the simulator must detect. `title` describes the defect. `replicas` (the cluster
 * size) and `scenario` select the runs that expose it (bug.ts). `withRules()` replaces one of the core's decision
 * functions with a wrong one.
 */
import { compareBallots, majorityOf, RULES, votersOf } from '@kvd/paxos';
import {
  IncarnationBlindCore,
  DoubleCountingCore,
  GapLeavingCore,
  withMappedInput,
  EntryOmittingCore,
  UnconfirmedReadCore,
  withCore,
  withRules,
} from './broken-cores.js';
import type { Bug } from './bug.js';
import { wrap } from './patch.js';

function smallQuorum(name: string, replicas: number): Bug {
  const rules = withRules({
    // `countedBy` returns the configuration by which the votes for a slot are counted.
    countedBy: (configurations, slot) => {
      const configuration = configurations.at(slot);
      if (configuration === null) return null;
      return { ...configuration, acceptQuorum: majorityOf(votersOf(configuration).length) - 1 };
    },
  });
  return { name, title: `a quorum of ${replicas} is one vote too small`, replicas, ...rules };
}

export const CORE_BUGS: readonly Bug[] = [
  smallQuorum('small-quorum-odd', 3),
  smallQuorum('small-quorum-even', 4),
  {
    name: 'lowest-ballot',
    title: 'phase 1 adopts the value with the lowest reported ballot',
    replicas: 3,
    scenario: 'two-leaders',
    skipsBackgroundWork: true,
    ...withRules({ outweighs: (a, b) => compareBallots(a.ballot, b.ballot) < 0 }),
  },
  {
    name: 'no-noop',
    title: 'a gap below a reported slot is skipped, not filled with a no-op',
    scenario: 'quorums-change',
    skipsBackgroundWork: true,
    ...withCore(GapLeavingCore),
  },
  {
    name: 'foreign-chosen-through',
    title: "a follower trusts chosenThrough for entries from a ballot other than the leader's",
    skipsBackgroundWork: true,
    // The leader's `chosenThrough` is its commit index. It vouches only for entries accepted at the leader's ballot.
    ...withRules({ isWhatWasChosen: () => true }),
  },
  {
    name: 'reused-ballot',
    title: 'a proposer reuses its last ballot, even after a crash',
    scenario: 'witness-and-snapshots',
    skipsBackgroundWork: true,
    ...withRules({
      nextBallot: (highest, self) =>
        highest.incarnation === self.incarnation ? highest : RULES.nextBallot(highest, self),
    }),
  },
  {
    name: 'wiped-vote',
    title: 'votes are counted by replica id, not incarnation, so a replica that lost its disk still votes',
    skipsBackgroundWork: true,
    ...withCore(IncarnationBlindCore),
  },
  {
    name: 'double-vote',
    title: 'a vote that arrives twice counts twice',
    skipsBackgroundWork: true,
    ...withCore(DoubleCountingCore),
  },
  {
    name: 'read-without-round',
    title: 'a leader serves reads without a read round',
    skipsBackgroundWork: true,
    // A read round is Raft's ReadIndex.
    ...withCore(UnconfirmedReadCore),
  },
  {
    name: 'read-before-own-slot',
    title: 'a leader answers reads before a slot of its own ballot is chosen',
    scenario: 'read-after-election',
    ...withRules({ isPastBarrier: () => true }),
  },
  {
    name: 'accept-below-promise',
    title: 'an acceptor accepts a ballot lower than its promise',
    skipsBackgroundWork: true,
    ...withRules({ mayAccept: () => true }),
  },
  {
    name: 'promise-hides-entries',
    title: 'a promise omits the last accepted entry',
    skipsBackgroundWork: true,
    ...withCore(EntryOmittingCore),
  },
  {
    // A decrease in a replica's write number reveals that its disk was restored from an older copy.
    name: 'marker-blind',
    title: 'peers ignore a decrease in the write number of a replica',
    scenario: 'rolled-back-directory',
    ...withMappedInput((input) =>
      'writeNumber' in input && 'from' in input ? { ...input, writeNumber: Number.MAX_SAFE_INTEGER } : input,
    ),
  },
  {
    name: 'missed-wake-up',
    title: 'the main loop does not resume the service after it has applied a slot',
    skipsBackgroundWork: true,
    replica: ({
      log: {
        internals: { loop },
      },
    }) =>
      wrap(loop, 'applyChosenSlots', (applyChosenSlots) => (input) => {
        const { service } = loop.due;
        applyChosenSlots(input);
        loop.due.service = service;
      }),
  },
  {
    // A large promise is sent in pages. `throughSlot: null` marks the last page.
    name: 'first-page-is-all',
    title: 'a promise counts when its first page has arrived',
    scenario: 'two-leaders',
    skipsBackgroundWork: true,
    ...withMappedInput((input) =>
      input.type === 'message' && input.message.type === 'promise'
        ? { ...input, message: { ...input.message, throughSlot: null } }
        : input,
    ),
  },
];
