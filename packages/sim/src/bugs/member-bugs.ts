/**
 * Planted bugs in membership changes: when a replica starts voting, when it counts as caught up, and what a witness may
 * discard.
 *
 * Each is a deliberate defect that the simulator must detect. `title` describes the defect. `replicas` (the cluster
 * size), `scenario` and `seed` select a run that exposes it (bug.ts). `wrap()` replaces a method: its last argument has
 * the form `(original) => replacement`.
 *
 * A new configuration (set of members) takes effect `alpha` slots after the slot in which it is chosen. A witness votes
 * but stores no key-value data, and a data voter does both. An incarnation is the identity of a data directory: a
 * replica that lost its disk has a new one, and votes again only after a new configuration readmits it.
 */
import { type Configuration, type ConfigurationHistory, phase2Size, type Slot, votersOf } from '@kvd/paxos';
import type { Replica } from '@kvd/replica';
import { StateSnapshot } from '@kvd/state';
import { IncarnationBlindCore, withCore, withHistory, withRules } from './broken-cores.js';
import type { Bug } from './bug.js';
import { overrideProperty, wrap } from './patch.js';

/** The configuration before the one that governs the slot, if it is still known. */
function configurationBefore(history: ConfigurationHistory, slot: Slot): Configuration | null {
  const current = history.at(slot);
  const index = history.all.findIndex(({ configuration }) => configuration === current);
  return history.all[index - 1]?.configuration ?? current;
}

/** Adds the removed members back to the configuration, without changing the quorum size. */
function withRemovedMembers(history: ConfigurationHistory, slot: Slot): Configuration | null {
  const current = history.at(slot);
  const before = configurationBefore(history, slot);
  if (current === null || before === null || before === current) return current;
  const removed = votersOf(before).filter(
    ({ replicaId }) => !current.members.some((member) => member.replicaId === replicaId),
  );
  return { ...current, members: [...current.members, ...removed], acceptQuorum: phase2Size(current) };
}

/** Lets former members vote, and sends them the proposals. */
function keepRemovedMembers(history: ConfigurationHistory): void {
  wrap(
    history,
    'isVoterFrom',
    (isVoterFrom) => (slot, identity) => isVoterFrom(slot, identity) || history.listsMember(identity),
  );
  wrap(history, 'replicasFrom', (replicasFrom) => (slot) => {
    const removed = withRemovedMembers(history, slot)?.members.map(({ replicaId }) => replicaId) ?? [];
    return [...new Set([...replicasFrom(slot), ...removed])];
  });
}

/**
 * Makes a replica forget that its log was truncated by installing a snapshot. It then lets a witness skip to that
 * truncation point, although other data voters may still need the skipped slots.
 */
function ignoreSnapshotInstalls({ logDriver }: Replica): void {
  overrideProperty(logDriver, 'installedThrough', () => 0);
}

export const MEMBER_BUGS: readonly Bug[] = [
  {
    name: 'in-force-at-once',
    title: 'a configuration takes effect in the next slot instead of alpha slots later',
    replicas: 3,
    scenario: 'members-come-and-go',
    ...withHistory((history) => wrap(history, 'at', (at) => (slot) => at(slot + history.alpha - 1))),
  },
  {
    name: 'old-quorum',
    title: 'votes are counted by the previous configuration',
    replicas: 3,
    scenario: 'members-come-and-go',
    ...withRules({ countedBy: configurationBefore }),
  },
  {
    name: 'lost-addresses',
    title: 'a replica dials members only at the addresses in the log',
    replicas: 3,
    scenario: 'moved',
    replica: ({ neighbors }) =>
      wrap(
        neighbors,
        'peersToDial',
        (peersToDial) => (configuration) =>
          peersToDial(configuration).map(({ id, address }) => {
            const member = configuration?.members.find(({ replicaId }) => replicaId === id);
            return { id, address: member?.address ?? address };
          }),
      ),
  },
  {
    name: 'early-readmission',
    title: 'a replica that lost its disk is readmitted before it has caught up',
    replicas: 3,
    scenario: 'slow-newcomer',
    replica: ({ membership }) => {
      // '' means that the replica has caught up.
      membership.progress.whyBehind = () => '';
    },
  },
  {
    name: 'old-incarnation-counts',
    title: 'the votes of an old incarnation still count after the replica is readmitted',
    replicas: 3,
    scenario: 'old-disk-returns',
    ...withCore(IncarnationBlindCore),
  },
  {
    name: 'removed-votes',
    title: 'a replica that was removed votes until it stops, and its votes count',
    replicas: 3,
    scenario: 'members-come-and-go',
    ...withHistory(keepRemovedMembers, { countedBy: withRemovedMembers }),
  },
  {
    name: 'witness-cuts-too-far',
    title: 'a witness truncates its log beyond what every data voter holds',
    replicas: 3,
    scenario: 'witness-holds-the-rest',
    replica: ({ options, stateManager }) => {
      if (options.witness === true) stateManager.truncator.witnessBound = () => Number.POSITIVE_INFINITY;
    },
  },
  {
    name: 'witness-skips-too-far',
    title: 'a lagging witness skips to the last slot of the sender instead of its truncation point',
    replicas: 5,
    scenario: 'witness-far-behind',
    replica: ({ logDriver, stateManager }) =>
      // `sendLogBase()` tells a lagging witness to skip to the slot through which the sender's log is truncated.
      wrap(stateManager, 'sendLogBase', (sendLogBase) => (to) => {
        const { truncatedThrough } = logDriver;
        logDriver.truncatedThrough = logDriver.chosenThrough;
        sendLogBase(to);
        logDriver.truncatedThrough = truncatedThrough;
      }),
  },
  {
    name: 'witness-skips-installed',
    title: 'a lagging witness skips to where a snapshot truncated the log of a peer',
    replicas: 7,
    scenario: 'witness-far-behind',
    seed: 66,
    replica: ignoreSnapshotInstalls,
  },
  {
    name: 'snapshot-ahead-of-log',
    title: 'a state is flushed for a snapshot, ahead of its log, and a witness skips to its end',
    replicas: 3,
    scenario: 'witness-and-snapshots',
    seed: 55,
    state: (state) => {
      state.openSnapshot = (done) => state.openFlushed('all', done);
    },
    replica: ignoreSnapshotInstalls,
  },
  // Skips phase 1 with the voters of a new configuration, so their promises and accepted values are unknown. This
  // breaks safety rule S11 of PROTOCOL.md, on the voters of a slot.
  {
    name: 'unasked-voters',
    title: 'a leader proposes in the slots of a new configuration without promises from its prepare quorum',
    replicas: 3,
    scenario: 'quorums-change',
    seed: 54,
    ...withRules({ holdsPromises: () => true }),
  },
  {
    // A probe is Raft's pre-vote.
    name: 'stranger-probes',
    title: 'a replica that is not a voter sends probes',
    scenario: 'leader-wiped',
    seed: 3,
    ...withRules({ mayLead: () => true }),
  },
  {
    name: 'snapshot-forgets-members',
    title: 'a snapshot has only the latest configuration, and not those of the last alpha slots',
    replicas: 3,
    scenario: 'members-come-and-go',
    seed: 20,
    state: (state) =>
      wrap(
        state,
        'openSnapshot',
        (openSnapshot) => (done) =>
          openSnapshot((error, reader) => {
            if (reader instanceof StateSnapshot) {
              const configurations = reader.configurations.slice(-1);
              const head = { ...reader.head, configurations };
              overrideProperty(reader, 'configurations', () => configurations);
              overrideProperty(reader, 'head', () => head);
            }
            done(error, reader);
          }),
      ),
  },
  {
    name: 'cut-forgets-members',
    title: 'a truncated log keeps only the last truncated configuration, not those of the last alpha slots',
    replicas: 3,
    scenario: 'members-come-and-go',
    ...withHistory((history) =>
      wrap(history, 'trim', (trim) => (through) => trim(through + history.alpha - 1)),
    ),
  },
];
