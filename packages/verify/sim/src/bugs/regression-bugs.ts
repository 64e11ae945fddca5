/**
 * Regression bugs: real bugs that the simulator once found in kvd. Each entry undoes the fix by patching a replica, to
 * prove that the simulator still detects the bug.
 *
 * `title` describes the defect, and names the seed that first found it. The simulator has changed since, so that seed
 * no longer reproduces it. `replicas` (the cluster size) and `scenario` select the runs that expose it (bug.ts).
 * `wrap()` replaces a method: its last argument has the form `(original) => replacement`.
 *
 * The "state" is a replica's key-value data. After a disk error it is untrusted until it has been reloaded from disk or
 * replaced by a peer's snapshot.
 */
import type { Bug } from './bug.js';
import { wrap } from './patch.js';

export const REGRESSION_BUGS: readonly Bug[] = [
  {
    name: 'reused-forward-ids',
    title: 'the ids of forwarded requests restart at 1 with every process (seed 1133)',
    replicas: 3,
    scenario: 'quick-restarts',
    skipsBackgroundWork: true,
    replica: ({
      log: {
        internals: {
          requests: { forwarder },
        },
      },
    }) => {
      forwarder.nextId = 1;
    },
  },
  {
    name: 'stop-says-not-done',
    title: 'a stopping replica reports forwarded requests as not applied (seed 100683)',
    replicas: 3,
    scenario: 'rolling-restart',
    skipsBackgroundWork: true,
    replica: ({
      log: {
        internals: { requests },
      },
    }) =>
      wrap(requests, 'failAll', (failAll) => (code, message) => {
        // A `forwardId` of 0 means that the request is not in flight to the leader.
        for (const pending of requests.requests) pending.forwardId = 0;
        failAll(code, message);
      }),
  },
  {
    name: 'believed-again',
    title: 'a state with a damaged record is repeatedly reloaded and trusted (seed 10218)',
    replicas: 3,
    scenario: 'damaged-record',
    skipsBackgroundWork: true,
    replica: ({
      log: {
        internals: {
          stateManager: { trust },
        },
      },
    }) =>
      // `false` claims that no peer has a snapshot, so the repair is always a reload.
      wrap(
        trust,
        'dispatch',
        (dispatch) => (event) => dispatch(event.type === 'failed' ? { ...event, hasPeer: false } : event),
      ),
  },
  {
    name: 'silent-catch-up',
    title: 'a peer gets no response for a slot whose record is damaged (seed 20462)',
    replicas: 5,
    scenario: 'damaged-source',
    skipsBackgroundWork: true,
    replica: ({
      log: {
        internals: { catchUp },
      },
    }) => {
      catchUp.onUnreadable = () => undefined;
    },
  },
  {
    name: 'silent-trouble',
    title: 'a replica with an untrusted state ignores snapshot requests (seed 20028)',
    replicas: 3,
    scenario: 'read-error-and-laggard',
    skipsBackgroundWork: true,
    replica: ({
      log: {
        internals: { stateManager },
      },
    }) =>
      wrap(stateManager, 'onPeerMessage', (onPeerMessage) => (from, message) => {
        if (message.type !== 'snapshot-fetch' || stateManager.trust.isTrusted) onPeerMessage(from, message);
      }),
  },
  {
    name: 'damaged-snapshot',
    title: 'a replica that cannot read its state for a snapshot continues as if it were healthy (seed 44)',
    replicas: 5,
    scenario: 'damaged-source',
    skipsBackgroundWork: true,
    replica: ({
      log: {
        internals: { stateManager },
      },
    }) => {
      stateManager.onSnapshotUnreadable = () => undefined;
    },
  },
  {
    name: 'never-its-own-disk',
    title: 'a failed state waits for a snapshot although no peer has one (disk-full, seed 9)',
    replicas: 3,
    scenario: 'all-disks-full',
    replica: ({
      log: {
        internals: {
          stateManager: { trust },
        },
      },
    }) =>
      wrap(trust, 'dispatch', (dispatch) => (event) => {
        if (event.type !== 'no-snapshot' || event.whileInstalling) dispatch(event);
      }),
  },
  {
    name: 'shut-store',
    title: 'after one write error, no snapshot can be installed again (seed 107669)',
    replicas: 3,
    scenario: 'snapshot-write-errors',
    replica: ({
      log: {
        internals: { stateManager },
      },
    }) => {
      stateManager.onInstallFailure = () => stateManager.applier.resume();
    },
  },
  {
    name: 'older-snapshot',
    title: 'a failed state installs a snapshot older than the start of its log (seed 514023)',
    replicas: 3,
    scenario: 'read-error-and-laggard',
    skipsBackgroundWork: true,
    replica: ({
      log: {
        internals: { stateManager },
      },
    }) => {
      // '' allows every snapshot.
      stateManager.whyNotInstallable = () => '';
    },
  },
  {
    name: 'held-places',
    title: 'abandoned snapshot transfers still count against the limit of the sender (seed 574995)',
    replicas: 4,
    scenario: 'snapshots-given-up',
    skipsBackgroundWork: true,
    replica: ({
      log: {
        internals: {
          stateManager: { snapshots },
        },
      },
    }) => {
      snapshots.sender.onReceiverAborted = () => undefined;
    },
  },
  {
    // Cluster time is the replicated clock by which leases expire. A new leader must resume from the value in the
    // state.
    name: 'kept-clock',
    title: 'a reelected leader resumes from its own unreplicated cluster time (leaders-take-turns, seed 1)',
    scenario: 'leaders-take-turns',
    skipsBackgroundWork: true,
    replica: ({
      log: {
        internals: { clock },
      },
    }) =>
      wrap(
        clock,
        'startLeadership',
        (startLeadership) => (ballot, stateMs) => startLeadership(ballot, clock.read(stateMs)),
      ),
  },
  {
    name: 'forward-taken-twice',
    title: 'a forwarded request is executed twice when the network duplicates it (seed 1512580446)',
    replicas: 3,
    scenario: 'bad-network',
    skipsBackgroundWork: true,
    replica: ({
      log: {
        internals: {
          inbox: { forwardDeduplicator },
        },
      },
    }) => {
      forwardDeduplicator.recordIfNew = () => true;
    },
  },
  {
    // A witness is a member that votes but stores no key-value data.
    name: 'witness-refers-nobody',
    title: 'a removed replica that knows only a witness never learns that it was removed (seed 910000113)',
    replicas: 3,
    scenario: 'witness-names-members',
    replica: ({
      log: {
        internals: { membership },
      },
    }) => {
      membership.onChosen = () => false;
    },
  },
  {
    name: 'expiry-wakes-nobody',
    title: "a read whose expiry another read's search has decided waits for a tick (seed 7301100713)",
    needsExtendedSeed: true,
    replica: ({ log }) => {
      log.internals.service.needsEveryPass = () => false;
    },
  },
];
