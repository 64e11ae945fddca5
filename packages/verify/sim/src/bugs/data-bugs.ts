/**
 * Planted bugs in the data model: leases, watches, compaction, snapshots, transactions and exactly-once writes.
 *
 * Each is a deliberate defect that the simulator must detect. `title` describes the defect. `replicas` (the cluster
 * size) and `scenario` select the runs that expose it (bug.ts). `inClass()` and `wrap()` replace a method: their last
 * argument has the form `(original, instance) => replacement`.
 *
 * System keys are the keys below `kvd/`. They hold queues and journals (append-only lists), and their history can be
 * compacted further than that of other keys.
 */
import { leaseNumber } from '@kvd/store-protocol';
import {
  ExactlyOnce,
  KvCommands,
  KvState,
  LeaseCommands,
  PermissionChecker,
  RevisionCommitter,
  SlotApplier,
  StateModel,
} from '@kvd/state';
import { afterInstall } from '../host/observed-storage.js';
import type { ReplicaOverrides } from '../overrides.js';
import { type Bug, inClass } from './bug.js';
import { overrideProperty, wrap } from './patch.js';

/** The scenario that exposes most of these bugs. */
const scenario = 'data-model';
/** The simulated wall-clock time at the start of a run. */
const EPOCH_MS = 1_700_000_000_000;

/** Deletes the stored result by which a retry of this write of a client session would be recognized. */
function discardResult({ sessions }: ExactlyOnce, id: number, sequence: number): void {
  const session = sessions.sessions.get(id);
  if (session !== undefined) sessions.discardResult(session, sequence);
}

/** Compacts the on-disk history up to the revision that `through` returns. */
function compactingThrough(through: (state: KvState) => number): ReplicaOverrides {
  return inClass(KvState, 'continueCompaction', (continueCompaction, state) => () => {
    // `diskHead` is the metadata of the state on disk, and tells compaction how far to go.
    state.diskHead = { ...state.diskHead, compactRevision: through(state) };
    continueCompaction();
  });
}

export const DATA_BUGS: readonly Bug[] = [
  {
    name: 'overtaken-batch-counts',
    title: 'the batch of a superseded leader takes effect if it is chosen later',
    scenario: 'two-leaders',
    skipsBackgroundWork: true,
    ...inClass(SlotApplier, 'isSuperseded', () => () => false),
  },
  {
    name: 'wall-clock-leases',
    title: "leases expire by the leader's wall clock",
    scenario,
    replica: (replica) => {
      let leaderMs = 0;
      wrap(replica, 'tick', (tick) => (wallMs) => {
        leaderMs = Math.floor(wallMs - EPOCH_MS);
        tick(wallMs);
      });
      replica.log.internals.clock.read = (stateMs) => Math.max(stateMs, leaderMs);
    },
  },
  {
    name: 'expire-unseen',
    title: 'apply expires the leases that the leader lists without checking their expiry time',
    scenario,
    ...inClass(LeaseCommands, 'expire', (expireLease, { model }) => (...args) => {
      const { clusterMs } = model;
      model.clusterMs = Number.MAX_SAFE_INTEGER;
      expireLease(...args);
      model.clusterMs = clusterMs;
    }),
  },
  // The next two bugs patch the history reads by which watchers catch up. They leave alone the reads that request the
  // keys' old values (`query.previous`).
  {
    name: 'watch-changeover',
    title: 'a watcher misses events when it switches from the history to live events',
    scenario,
    skipsBackgroundWork: true,
    state: (state) =>
      wrap(
        state,
        'history',
        (history) => (query, done) =>
          history(query, (error, page) => {
            // The last page claims to reach the current revision, so the events written during the read are skipped.
            const isLast = !query.previous && error === null && page.next === null;
            done(error, isLast ? { ...page, revision: Math.max(page.revision, state.revision) } : page);
          }),
      ),
  },
  {
    name: 'watch-doubles',
    title: 'a resumed watch begins one revision too early',
    scenario,
    state: (state) =>
      wrap(state, 'history', (history) => (query, done) => {
        const revision = Math.max(query.start.revision - 1, state.compactRevision + 1);
        history(query.previous ? query : { ...query, start: { revision, index: 0 } }, done);
      }),
  },
  {
    name: 'long-compaction',
    title: 'compaction removes versions that can still be read',
    scenario,
    ...compactingThrough(({ model: { compactRevision, revision }, diskHead }) =>
      compactRevision > 0 ? Math.min(compactRevision + 3, revision, diskHead.revision) : 0,
    ),
  },
  {
    name: 'all-go-with-programs',
    title: 'compacting the system keyspace compacts all keys',
    scenario,
    skipsBackgroundWork: true,
    ...compactingThrough(({ diskHead }) =>
      Math.max(diskHead.compactRevision, diskHead.systemCompactRevision),
    ),
  },
  {
    name: 'half-an-answer',
    title: 'a range is read at a revision for which its system keys are already compacted',
    scenario,
    ...inClass(
      StateModel,
      'compactRevisionOf',
      (compactRevisionOf, model) => (range) =>
        range.from < 'kvd/' ? model.compactRevision : compactRevisionOf(range),
    ),
  },
  {
    name: 'snapshot-without-history',
    title: 'a snapshot omits the history',
    scenario,
    state: (state) => {
      // The revision of the installed snapshot. Reads at or below it find only the versions that are still current.
      let installed = 0;
      afterInstall(state, () => {
        installed = state.revision;
      });
      wrap(
        state,
        'history',
        (history) => (query, done) =>
          history(query, (error, page) => {
            if (error !== null) return done(error, page);
            const revisions = page.revisions.filter(({ revision }) => revision > installed);
            done(error, { ...page, revisions });
          }),
      );
      wrap(
        state,
        'getAt',
        (getAt) => (request, done) =>
          getAt(request, (error, entry) => {
            const isPresent = entry && state.get(request.key)?.modRevision === entry.modRevision;
            done(error, request.revision > installed || isPresent ? entry : null);
          }),
      );
    },
  },
  {
    name: 'snapshot-without-leases',
    title: 'a snapshot omits the leases',
    scenario,
    state: (state) => afterInstall(state, () => state.model.leases.leases.clear()),
  },
  {
    name: 'snapshot-without-numbers',
    title: 'a snapshot omits the last sequence numbers of journals and queues',
    scenario,
    skipsBackgroundWork: true,
    state: (state) => afterInstall(state, () => state.model.journals.journals.clear()),
  },
  {
    name: 'txn-not-kept',
    title: 'the result of a transaction is not stored, so a retry applies it again',
    scenario,
    ...inClass(ExactlyOnce, 'mutateOnce', (mutateOnce, exactlyOnce) => (command, ...rest) => {
      const result = mutateOnce(command, ...rest);
      if (command.type === 'txn') discardResult(exactlyOnce, command.origin.session, command.origin.sequence);
      return result;
    }),
  },
  {
    // A client may ask whether a write was applied. The answer "never" must also block (fence) a late copy of that
    // write.
    name: 'outcome-without-fence',
    title: 'an operation that is reported as never applied is not fenced',
    scenario,
    skipsBackgroundWork: true,
    ...inClass(ExactlyOnce, 'outcome', (outcome, exactlyOnce) => (session, sequence, ...rest) => {
      const result = outcome(session, sequence, ...rest);
      if (result.type === 'outcome' && result.outcome.status === 'never')
        discardResult(exactlyOnce, session, sequence);
      return result;
    }),
  },
  {
    name: 'partial-txn',
    title: 'a failed transaction applies the operations before the failing one',
    scenario,
    skipsBackgroundWork: true,
    ...inClass(KvCommands, 'txn', (txn) => (command, ...rest) => {
      const result = txn(command, ...rest);
      if (result.type === 'error')
        txn(
          { ...command, success: command.success.slice(0, 1), failure: command.failure.slice(0, 1) },
          ...rest,
        );
      return result;
    }),
  },
  {
    name: 'minimum-version-ignored',
    title: 'a command is proposed although the cluster is below the minimum version',
    scenario: 'old-cluster',
    replica: ({ log }) => overrideProperty(log.internals.versions, 'isBelowMinimum', () => false),
  },
  {
    name: 'judged-only-by-leader',
    title: 'permissions are checked when a command is proposed, but not when it is applied',
    scenario: 'rights',
    ...inClass(PermissionChecker, 'authorizeCommand', () => () => null),
  },
  {
    name: 'range-compared-in-part',
    title: 'a range compare checks only the first key',
    scenario,
    skipsBackgroundWork: true,
    ...inClass(KvCommands, 'liveKeysResolver', (live) => (...args) => {
      const liveIn = live(...args);
      return (range) => {
        const found = liveIn(range);
        // Only a compare has a `target`. For a compare, make all keys but the first appear deleted.
        if (!('target' in range) || !('with' in found)) return found;
        return found.with(found.keys.slice(1).map((key) => [key, null]));
      };
    }),
  },
  {
    name: 'lease-taken-over',
    title: 'a lease is granted with a client-chosen id that is already in use',
    scenario,
    skipsBackgroundWork: true,
    ...inClass(LeaseCommands, 'grant', (grantLease, { model }) => (command, ...rest) => {
      const { leases } = model;
      if (command.id !== undefined) leases.leases.delete(leaseNumber(command.id));
      return grantLease(command, ...rest);
    }),
  },
  {
    name: 'number-given-twice',
    title: 'a journal restarts its sequence numbers when its entries are deleted',
    scenario,
    skipsBackgroundWork: true,
    ...inClass(RevisionCommitter, 'commit', (commit, { model }) => (changes, note) => {
      const { journals } = model.journals;
      for (const change of changes) {
        // The deleted keys: a range deletion lists them in `keys`, and a single deletion has `after` null.
        const keys = 'keys' in change ? change.keys : change.after === null ? [change.key] : [];
        for (const key of keys) {
          const prefix = key.slice(0, key.lastIndexOf('/') + 1);
          const journal = journals.get(prefix);
          if (journal !== undefined) journals.set(prefix, { ...journal, last: 0 });
        }
      }
      return commit(changes, note);
    }),
  },
  {
    name: 'answer-before-apply',
    title: "a follower relays the leader's response before it has applied the command",
    replicas: 3,
    replica: ({ log }) => {
      log.internals.requests.deferredResponses.add = (pending) => pending.sendHeldResponse();
    },
  },
  {
    name: 'now-of-its-own',
    title: 'a watch from the current revision starts at the local revision of the replica',
    replicas: 3,
    replica: (replica) => {
      replica.internalRequests.requestCurrentRevision = (_, answer) =>
        answer({ type: 'revision', revision: replica.status().revision, wasRetried: false });
    },
  },
];
