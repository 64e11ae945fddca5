/**
 * Planted bugs in the Paxos log, the state machine (the "state") and the code that drives them: what is durable, what
 * is applied, and what is acknowledged.
 *
 * Each is a deliberate defect that the simulator must detect. `title` describes the defect, and `scenario` selects the
 * runs that expose it (bug.ts). The hooks `log`, `state` and `replica` patch that part of every replica. `inClass()`
 * and `wrap()` replace a method: their last argument has the form `(original, instance) => replacement`.
 */
import { type RecoveredLog, ZERO_BALLOT } from '@kvd/paxos';
import { SessionTable, StateStore } from '@kvd/state';
import { Verification } from '@kvd/data-directory';
import { type Bug, inClass } from './bug.js';
import { overrideProperty, wrap } from './patch.js';
import { afterInstall } from '../host/observed-storage.js';

export const STORAGE_BUGS: readonly Bug[] = [
  {
    name: 'answer-before-sync',
    title: 'the log acknowledges a write before it is on disk',
    log: (log, context) => {
      const waiting: (() => void)[] = [];
      let writeNumber = log.recovered.writeNumber;
      let busy = false;
      const next = (): void => {
        const write = waiting.shift();
        busy = write !== undefined;
        write?.();
      };
      // The real writes run one at a time in the background. Each is acknowledged after 0.05 ms, with the write number
      // (the write's sequence number) that it will get.
      wrap(log, 'write', (write) => (batch, done) => {
        writeNumber += 1;
        const promisedWriteNumber = writeNumber;
        waiting.push(() => write(batch, () => next()));
        if (!busy) next();
        context.after(0.05, () => done(null, promisedWriteNumber));
      });
    },
  },
  {
    name: 'forgotten-promise',
    title: 'a restart forgets what was promised',
    scenario: 'quick-restarts',
    skipsBackgroundWork: true,
    log: (log) => {
      const writable: { recovered: RecoveredLog } = log;
      writable.recovered = { ...log.recovered, promised: ZERO_BALLOT };
    },
  },
  {
    name: 'long-cut',
    title: 'the log is truncated beyond what the state has on disk',
    log: (log) =>
      wrap(
        log,
        'write',
        (write) => (batch, done) =>
          write(
            batch.truncatedThrough === undefined
              ? batch
              : { ...batch, truncatedThrough: batch.truncatedThrough + 1000 },
            done,
          ),
      ),
  },
  {
    name: 'no-deduplication',
    title: 'the result of a numbered mutation is not stored, so a retry is applied again',
    ...inClass(SessionTable, 'store', () => () => undefined),
  },
  {
    name: 'snapshot-without-results',
    title: 'a snapshot omits the results of sessions',
    state: (state) =>
      afterInstall(state, () => {
        for (const { results } of state.model.sessions.sessions.values()) results.clear();
      }),
  },
  {
    name: 'skipped-slot',
    title: 'the slot after an installed snapshot is skipped',
    state: (state) => {
      let skip = 0;
      afterInstall(state, () => {
        skip = state.appliedThrough + 1;
      });
      wrap(
        state,
        'apply',
        (apply) => (slot, value) =>
          apply(slot, slot === skip && value.type === 'batch' ? { type: 'noop' } : value),
      );
    },
  },
  {
    name: 'flush-without-mark',
    title: 'the state is flushed without the number of its last slot',
    scenario: 'torn-tail',
    skipsBackgroundWork: true,
    state: (state) =>
      // The head is the metadata record that a flush writes with the data. Here it keeps the last flush's slot.
      wrap(state, 'writeHead', (writeHead) => (head, ops, done) => {
        const { durableThrough } = state;
        writeHead(
          head.appliedThrough > durableThrough + 1 ? { ...head, appliedThrough: durableThrough } : head,
          ops,
          done,
        );
      }),
  },
  {
    // Large values are stored out of line, apart from the records of their keys.
    name: 'values-after-records',
    title: 'out-of-line values are written with the records that refer to them instead of before them',
    scenario: 'crash-under-load',
    skipsBackgroundWork: true,
    ...inClass(StateStore, 'writeValues', (writeValues) => (added, sweeps, done) => {
      done(null);
      writeValues(added, sweeps, () => {});
    }),
  },
  {
    name: 'local-time',
    title: "what is applied depends on the replica's own clock",
    state: (state, context) =>
      wrap(state, 'apply', (apply) => (slot, value) => {
        state.model.clusterMs = Math.floor(context.now());
        return apply(slot, value);
      }),
  },
  {
    name: 'unmarked-catch-up',
    title: 'a peer that is behind gets accepted values as if they were chosen',
    replica: ({
      log: {
        internals: { logDriver },
      },
    }) => {
      overrideProperty(logDriver, 'chosenThrough', () => Number.MAX_SAFE_INTEGER);
    },
  },
  {
    name: 'digest-never-speaks',
    title: 'state hashes are never compared',
    scenario: 'state-diverges',
    replica: ({
      log: {
        internals: { stateManager },
      },
    }) => {
      stateManager.divergence.compare = () => undefined;
    },
  },
  {
    // Verification checks a data directory for damage. `verdictOf()` returns no verdict if the check did not finish.
    name: 'silence-is-damage',
    title: 'a directory verification that timed out or was aborted counts as damage',
    scenario: 'late-disks',
    ...inClass(
      Verification,
      'verdictOf',
      (verdictOf) => (parts, check) =>
        verdictOf(parts, check) ?? { logDamage: check.reason, stateDamage: null },
    ),
  },
];
