/**
 * Planted bugs in erasures (rules E2 to E4 of ERASURE.md) and in keys that expire (rules X4 and X6 of EXPIRY.md).
 *
 * Each is a deliberate defect that the simulator must detect. `name` is an identifier, `title` describes the defect,
 * and `scenario` names the runs that expose it (bug.ts). The last argument of `wrap()` has the form `(original) =>
 * replacement`.
 */
import { StateSnapshot } from '@kvd/state';
import type { Bug } from './bug.js';
import { wrap } from './patch.js';

export const ERASURE_BUGS: readonly Bug[] = [
  {
    name: 'erased-value-in-snapshot',
    title: 'a snapshot is read from a view of the disk that was opened before an erasure was vacuumed',
    scenario: 'erase-under-crashes',
    skipsBackgroundWork: true,
    state: (state) => {
      let staleView: StateSnapshot | null = null;
      wrap(state, 'persistSnapshot', (persistSnapshot) => (done) => {
        const { lastId, vacuumedThrough } = state.erasures;
        if (vacuumedThrough < lastId) staleView ??= new StateSnapshot(state.store, 'all');
        persistSnapshot(done);
      });
      wrap(state, 'openSnapshot', (openSnapshot) => (done) => {
        const view = staleView;
        staleView = null;
        if (view === null) openSnapshot(done);
        else state.store.defer(() => done(null, view));
      });
    },
  },
  {
    name: 'purge-cuts-too-far',
    title: 'a purge truncates slots that a data voter lacks, although the cluster has a witness',
    replicas: 3,
    scenario: 'erase-with-witness',
    skipsBackgroundWork: true,
    replica: ({
      ports,
      log: {
        internals: { stateManager, node },
      },
    }) => {
      // The argument is the highest slot that is safe to truncate. This one keeps S9, but ignores W1.
      wrap(
        stateManager.logKeeper.truncator,
        'earlyBound',
        (earlyBound) => () => earlyBound(ports.state.durableThrough - node.configurations.alpha),
      );
    },
  },
  {
    name: 'purged-value-received',
    title: 'a replica that has purged writes the snapshot of a peer that has not vacuumed the erasure',
    scenario: 'erase-with-lagging-sender',
    state: (state) => {
      wrap(state, 'createInstaller', (createInstaller) => () => createInstaller(0));
    },
  },
  {
    name: 'expired-key-comes-back',
    title: "a linearizable read hides a key by the leader's clock, although its renewal is in flight",
    scenario: 'keys-renewed',
    skipsBackgroundWork: true,
    replica: ({ store }) => {
      if (store === null) return;
      wrap(store.server.expiryBarrier, 'timeOf', (timeOf) => (pending) => {
        const { dueMs } = timeOf(pending);
        return { expiredMs: dueMs, dueMs };
      });
    },
  },
  {
    name: 'scan-omits-renewed-keys',
    title: 'the later pages of a scan hide the versions whose expiry time has passed since its revision',
    scenario: 'keys-renewed',
    replica: ({ store }) => {
      if (store === null) return;
      wrap(
        store.server.expiryBarrier,
        'timeOfPage',
        (timeOfPage) => (pending, request) =>
          request.revision === 0
            ? timeOfPage(pending, request)
            : { expiredMs: store.server.leaderClock.nowMs, dueMs: 0 },
      );
    },
  },
  {
    name: 'expired-key-returned',
    title: 'a get goes by the time in the log, which stands still during an outage',
    scenario: 'keys-expire',
    skipsBackgroundWork: true,
    // Without its second argument, the replica's time, `get()` hides only what has expired by the state's own clock.
    state: (state) => {
      wrap(state, 'get', (get) => (key) => get(key));
    },
  },
];
