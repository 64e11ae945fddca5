/**
 * Planted bugs in membership changes: when a replica starts voting, when it counts as caught up, and what a witness may
 * discard.
 *
 * Each is a deliberate defect that the simulator must detect (mutation testing). `title` describes the defect.
 * `replicas` (the cluster size) and `scenario` select the runs that expose it (bug.ts). The rest of an entry plants the
 * defect in every replica: - `replica` and `state` are hooks that patch the replica and its state machine (the
 * "state"). - `withRules()` replaces decision functions of the Paxos core. For example, `countedBy` returns the
 * configuration by   which the votes for a slot are counted. `withCore()` replaces the whole core. -
 * `withConfigurations()` patches the core's list of configurations. `history.at(slot)` is the one in force in that
 * slot. - `wrap(object, name, (original) => replacement)` replaces a method, and `overrideProperty()` replaces a
 * property.
 *
 * A new configuration (set of members) takes effect `alpha` slots after the slot in which it is chosen. A witness votes
 * but stores no key-value data, and a data voter does both. An incarnation is the identity of a data directory: a
 * replica that lost its disk has a new one, and votes again only after a new configuration readmits it.
 *
 * A witness that lags behind a peer's truncated log needs no snapshot. It "skips" to the peer's truncation point
 * without receiving the slots in between. That is safe only if every data voter has those slots.
 */
import { type Configuration, type ConfigurationSequence, phase2Size, type Slot, votersOf } from '@kvd/paxos';
import type { Replica } from '@kvd/store-service';
import { StateSnapshot } from '@kvd/state';
import { IncarnationBlindCore, withCore, withConfigurations, withRules } from './broken-cores.js';
import type { Bug } from './bug.js';
import { overrideProperty, wrap } from './patch.js';

/** The predecessor of the configuration in force in the slot. Falls back to the one in force if none is known. */
function configurationBefore(configurations: ConfigurationSequence, slot: Slot): Configuration | null {
  const current = configurations.at(slot);
  const index = configurations.all.findIndex(({ configuration }) => configuration === current);
  return configurations.all[index - 1]?.configuration ?? current;
}

/** The slot's configuration plus the voters that it removed, with the size of the accept (phase 2) quorum unchanged. */
function withRemovedMembers(configurations: ConfigurationSequence, slot: Slot): Configuration | null {
  const current = configurations.at(slot);
  const previous = configurationBefore(configurations, slot);
  if (current === null || previous === null || previous === current) return current;
  const removed = votersOf(previous).filter(
    ({ replicaId }) => !current.members.some((member) => member.replicaId === replicaId),
  );
  return { ...current, members: [...current.members, ...removed], acceptQuorum: phase2Size(current) };
}

/** Lets former members vote, and sends them the proposals. */
function keepRemovedMembers(configurations: ConfigurationSequence): void {
  wrap(
    configurations,
    'isVoterFrom',
    (isVoterFrom) => (slot, identity) => isVoterFrom(slot, identity) || configurations.listsMember(identity),
  );
  wrap(configurations, 'replicasFrom', (replicasFrom) => (slot) => {
    const voterIds =
      withRemovedMembers(configurations, slot)?.members.map(({ replicaId }) => replicaId) ?? [];
    return [...new Set([...replicasFrom(slot), ...voterIds])];
  });
}

/**
 * Makes a replica forget that its log was truncated by installing a snapshot (`installedThrough` is the slot of that
 * truncation). Unlike an ordinary truncation, this kind does not prove that all data voters have the slots. The replica
 * now lets a witness skip them anyway.
 */
function ignoreSnapshotInstalls({
  log: {
    internals: { logDriver },
  },
}: Replica): void {
  overrideProperty(logDriver, 'installedThrough', () => 0);
}

export const MEMBER_BUGS: readonly Bug[] = [
  {
    name: 'in-force-at-once',
    title: 'a configuration takes effect in the next slot instead of alpha slots later',
    replicas: 3,
    scenario: 'members-come-and-go',
    ...withConfigurations((configurations) =>
      wrap(configurations, 'at', (at) => (slot) => at(slot + configurations.alpha - 1)),
    ),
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
    // The addresses in the log are out of date once the machines have moved.
    replica: ({
      log: {
        internals: { neighbors },
      },
    }) =>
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
    replica: ({
      log: {
        internals: { membership },
      },
    }) => {
      // `whyBehind()` returns the reason why a replica has not caught up. An empty string means that it has.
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
    ...withConfigurations(keepRemovedMembers, { countedBy: withRemovedMembers }),
  },
  {
    name: 'witness-cuts-too-far',
    title: 'a witness truncates its log beyond what every data voter holds',
    replicas: 3,
    scenario: 'witness-holds-the-rest',
    replica: ({
      options,
      log: {
        internals: { stateManager },
      },
    }) => {
      // `witnessBound()` is the highest slot that may be truncated in a cluster with a witness.
      if (options.witness === true)
        stateManager.logKeeper.truncator.witnessBound = () => Number.POSITIVE_INFINITY;
    },
  },
  {
    name: 'witness-skips-too-far',
    title: 'a lagging witness skips to the last slot of the sender instead of its truncation point',
    replicas: 5,
    scenario: 'witness-far-behind',
    replica: ({
      log: {
        internals: { logDriver, stateManager },
      },
    }) =>
      // `sendLogBase()` tells a lagging witness to skip to the slot through which the sender's log is truncated.
      wrap(stateManager.snapshots, 'sendLogBase', (sendLogBase) => (witness) => {
        // During the call, pretend that the log is truncated through the last chosen slot.
        const { truncatedThrough } = logDriver;
        logDriver.truncatedThrough = logDriver.chosenThrough;
        sendLogBase(witness);
        logDriver.truncatedThrough = truncatedThrough;
      }),
  },
  {
    name: 'witness-skips-installed',
    title: 'a lagging witness skips to where a snapshot truncated the log of a peer',
    replicas: 7,
    scenario: 'witness-far-behind',
    skipsBackgroundWork: true,
    replica: ignoreSnapshotInstalls,
  },
  {
    name: 'snapshot-ahead-of-log',
    title: 'a state is flushed for a snapshot, ahead of its log, and a witness skips to its end',
    replicas: 3,
    scenario: 'witness-and-snapshots',
    skipsBackgroundWork: true,
    state: (state) => {
      // Correct code sends only what is already on disk. Flushing first can put the snapshot ahead of the sender's log.
      state.openSnapshot = (done) => state.openFlushed('all', done);
    },
    replica: ignoreSnapshotInstalls,
  },
  // The leader omits phase 1 with the voters of a new configuration, so it does not learn what they have accepted. This
  // breaks safety rule S11 of PROTOCOL.md: a slot's voters are known before anything is proposed in it.
  {
    name: 'unasked-voters',
    title: 'a leader proposes in the slots of a new configuration without promises from its prepare quorum',
    replicas: 3,
    scenario: 'quorums-change',
    skipsBackgroundWork: true,
    ...withRules({ holdsPromises: () => true }),
  },
  {
    // A probe is Raft's pre-vote.
    name: 'stranger-probes',
    title: 'a replica that is not a voter sends probes',
    scenario: 'leader-wiped',
    skipsBackgroundWork: true,
    ...withRules({ mayLead: () => true }),
  },
  {
    name: 'snapshot-forgets-members',
    title: 'a snapshot has only the latest configuration, and not those of the last alpha slots',
    replicas: 3,
    scenario: 'members-come-and-go',
    skipsBackgroundWork: true,
    state: (state) =>
      wrap(
        state,
        'openSnapshot',
        (openSnapshot) => (done) =>
          openSnapshot((error, reader) => {
            if (reader instanceof StateSnapshot) {
              // Keep only the latest configuration, both in the list and in the snapshot's metadata (`head`).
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
    // `trim()` discards the configurations that are no longer needed once the log is truncated through a slot.
    ...withConfigurations((configurations) =>
      wrap(
        configurations,
        'trim',
        (trim) => (truncatedThrough) => trim(truncatedThrough + configurations.alpha - 1),
      ),
    ),
  },
];
