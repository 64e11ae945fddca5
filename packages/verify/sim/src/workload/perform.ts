/**
 * Performs one operation of a simulated client, by dispatching on its kind. The kinds are described in plan/plan.ts.
 *
 * The basic operations on keys and ranges are implemented here. `recorded()` enters each in the history that is checked
 * for linearizability. No value is written twice, so a read identifies the write that it saw. `keyed-put` is a put with
 * an idempotency key instead of a session's sequence number (`origin`).
 *
 * `caller` is the simulated client. A task names its key by an index (`task.key`), which `keyAt()` turns into the key.
 * A range consists of `task.span` consecutive keys from there.
 */
import { NO_ORIGIN } from '@kvd/store-protocol';
import type { PlannedOperation, OperationKind } from '../plan/plan.js';
import type { ModelRange } from '../reference/versions.js';
import { Random, times } from '../run/random.js';
import type { WorkloadClient } from './caller.js';
import { DATA_OPERATIONS } from './data.js';
import { ERASURE_OPERATIONS } from './erasures.js';
import { EXPIRY_OPERATIONS } from './expiring-keys.js';
import { holdLock } from './lock-holder.js';
import { bytes, bytesOf, keyAt, markerOf } from './keys.js';
import { performFuzzer } from './fuzzer.js';
import { HISTORICAL_READS } from './historical-reads.js';
import { keyed, mutateOnce, recorded, scanOf, type WorkloadTask } from './requests.js';
import { performTokenLifecycle } from './token-lifecycle.js';
import { performTenant } from './tenant.js';
import { performWorkflowFuzzer } from './workflow-fuzzer.js';
import { WORKFLOW_OPERATIONS } from './workflows.js';

/** In place of a revision: read the current state. */
const CURRENT_REVISION = 0;

const PERFORMERS: Record<OperationKind, (task: WorkloadTask) => void> = {
  put,
  'keyed-put': put,
  'stale-get': staleGet,
  'put-then-stale-get': (task) => put({ ...task, kind: 'put', done: () => staleGet(task) }),
  get: (task) => {
    const { caller } = task;
    const key = keyAt(task.key);
    const request = {
      type: 'get',
      timeoutMs: caller.plan.attemptMs,
      consistency: 'linearizable',
      key: bytes(key),
      revision: CURRENT_REVISION,
    } as const;
    caller.read(request, recorded(task, { kind: 'get', keys: [key] }));
  },
  scan: (task) =>
    task.caller.read(
      scanOf(rangeOf(task), CURRENT_REVISION, task.caller.plan.attemptMs),
      recorded(task, { kind: 'scan', keys: keysOf(task) }),
    ),
  delete: (task) => {
    const key = keyAt(task.key);
    mutateOnce(
      task.caller,
      (origin) => ({ type: 'delete', origin, key: bytes(key) }),
      recorded(task, { kind: 'delete', keys: [key] }),
    );
  },
  'delete-range': (task) =>
    mutateOnce(
      task.caller,
      (origin) => ({ type: 'delete-range', origin, ...bytesOf(rangeOf(task)) }),
      recorded(task, { kind: 'delete-range', keys: keysOf(task) }),
    ),
  // Workloads of many requests: hold a lock; create, use and revoke an auth token; write under a storage quota; write
  // malformed values to a job queue.
  hold: holdLock,
  rights: performTokenLifecycle,
  tenant: performTenant,
  'odd-writer': performFuzzer,
  'workflow-fuzzer': performWorkflowFuzzer,
  // Watchers are not part of the clients (watcher.ts).
  watch: ({ done }) => done(),
  ...DATA_OPERATIONS,
  ...HISTORICAL_READS,
  ...ERASURE_OPERATIONS,
  ...EXPIRY_OPERATIONS,
  ...WORKFLOW_OPERATIONS,
};

/** Performs the operation at `index` in the run's plan. Calls `done` when the client may begin its next one. */
export function perform(
  caller: WorkloadClient,
  index: number,
  operation: PlannedOperation,
  done: () => void,
): void {
  const { kind, seed = 0 } = operation;
  // Each name gives an independent stream of random numbers from the operation's seed.
  const randomStream = (name: string): Random => new Random(seed, name);
  PERFORMERS[kind]({ ...operation, caller, index, random: randomStream(kind), stream: randomStream, done });
}

function put(task: WorkloadTask): void {
  const { caller, index, kind, valueBytes } = task;
  const key = keyAt(task.key);
  // The client id and the operation's index make the value unique. The dots are padding.
  const value = `${task.isErasable === true ? markerOf(task) : `${caller.id}.${index}`}${'.'.repeat(valueBytes)}`;
  const command = { type: 'put', origin: NO_ORIGIN, key: bytes(key), value: bytes(value) } as const;
  const onCompleted = recorded(task, { kind: 'put', keys: [key], value });
  if (kind === 'put') mutateOnce(caller, (origin) => ({ ...command, origin }), onCompleted);
  else caller.mutate(keyed(`once-${index}`, command), { retrySafe: true }, onCompleted);
}

function staleGet({ caller, key, maxStalenessMs, done }: WorkloadTask): void {
  caller.readStale(bytes(keyAt(key)), maxStalenessMs ?? null, done);
}

function rangeOf({ key, span }: WorkloadTask): ModelRange {
  return { from: keyAt(key), to: keyAt(key + span) };
}

function keysOf({ key, span }: WorkloadTask): string[] {
  return times(span, (i) => keyAt(key + i));
}
