/**
 * Workload operations for historical reads and paginated range reads. Every response is checked as it arrives
 * (checkers/responses.ts).
 *
 * Each entry of `HISTORICAL_READS` is one kind of operation that a simulated client (`caller`) performs. The bank is a
 * set of account keys whose balances must always have the same sum.
 */
import {
  type Consistency,
  type ErrorCode,
  type HistoryRequest,
  NON_SYSTEM_RANGES,
  type ScanRequest,
} from '@kvd/store-protocol';
import { text } from '../reference/entries.js';
import type { ModelRange } from '../reference/versions.js';
import type { WorkloadClient } from './caller.js';
import { BANK, bytes, bytesOf, ENTIRE_KEYSPACE, keyAt } from './keys.js';
import { type Performers, scanOf, type WorkloadTask } from './requests.js';

/** The errors that are legitimate responses to a historical read. */
export const EXPECTED_READ_ERRORS: readonly ErrorCode[] = ['KVD_COMPACTED', 'KVD_FUTURE_REVISION'];
const PAGES_MAX = 12;
/** In a `get` or `scan` request, revision 0 means the current revision. */
const CURRENT_REVISION = 0;
/** A `history` request for revision 0 starts at the oldest revision that is retained. */
const OLDEST_RETAINED = 0;
/** A stale read of the replica's local state, regardless of the other replicas. A `limit` of 0 means none. */
const LOCAL_READ = { consistency: 'stale', limit: 0 } as const;

export const HISTORICAL_READS = {
  'get-past': (task) =>
    task.caller.read(
      { type: 'get', ...drawReadOptions(task), key: bytes(keyAt(task.key)) },
      task.done,
      EXPECTED_READ_ERRORS,
    ),
  'bank-past': (task) => {
    const { revision } = drawReadOptions(task);
    readBank(task.caller, task.random.chance(0.5) ? revision : CURRENT_REVISION, task.done);
  },
  'scan-past': (task) => {
    const { caller, random, key, done } = task;
    const { revision, consistency } = drawReadOptions(task);
    // The range from `k` to `l` holds the basic keys, such as `k0001`. An empty `to` means no upper bound.
    const range = random.pick([ENTIRE_KEYSPACE, { from: 'k', to: 'l' }, { from: keyAt(key), to: '' }]);
    const options = {
      consistency,
      limit: random.pick([0, 1, 2, 3]),
      keysOnly: random.chance(0.2),
      countOnly: random.chance(0.1),
      reverse: random.chance(0.4),
    };
    scanPages(caller, range, options, random.chance(0.3) ? CURRENT_REVISION : revision, done);
  },
  history: (task) => {
    const { caller, random, done } = task;
    const { revision, consistency } = drawReadOptions(task);
    readHistoryPages(
      caller,
      random.pick([ENTIRE_KEYSPACE, BANK]),
      { consistency, limit: random.pick([0, 1, 4]) },
      random.chance(0.3) ? OLDEST_RETAINED : revision,
      done,
    );
  },
  leases: (task) => {
    const { timeoutMs, consistency } = drawReadOptions(task);
    // Lists the first page of all leases: `lease` names none in particular, and `after` skips none.
    task.caller.read({ type: 'leases', timeoutMs, consistency, lease: 0, after: 0 }, task.done);
  },
  audit: ({ caller, done }) => auditReplica(caller, done),
} satisfies Performers;

/** Reads the history that a replica retains, and its keys at the oldest retained revision and halfway to the latest. */
function auditReplica(caller: WorkloadClient, done: () => void): void {
  const { reference, highestSeenRevision } = caller.guarantees;
  const oldestRevision = reference.compactRevisionOf(ENTIRE_KEYSPACE);
  const middleRevision = Math.floor((oldestRevision + highestSeenRevision) / 2);
  readHistoryPages(caller, ENTIRE_KEYSPACE, LOCAL_READ, OLDEST_RETAINED, () =>
    scanPages(caller, ENTIRE_KEYSPACE, LOCAL_READ, oldestRevision, () =>
      scanPages(caller, ENTIRE_KEYSPACE, LOCAL_READ, middleRevision, () =>
        auditKeysAfterSystem(caller, done),
      ),
    ),
  );
}

/** The system keyspace (`kvd/`) is compacted separately, so the keys that sort after it may retain a longer history. */
function auditKeysAfterSystem(caller: WorkloadClient, done: () => void): void {
  const [, keysAfterSystem] = NON_SYSTEM_RANGES;
  const { compactRevision } = caller.guarantees.reference;
  readHistoryPages(caller, keysAfterSystem, LOCAL_READ, OLDEST_RETAINED, () =>
    scanPages(caller, keysAfterSystem, LOCAL_READ, compactRevision, done),
  );
}

/** Picks a revision, occasionally a future one, and a consistency level. */
function drawReadOptions({ caller, random }: WorkloadTask): {
  readonly revision: number;
  readonly consistency: Consistency;
  readonly timeoutMs: number;
} {
  const { highestSeenRevision: highestSeen } = caller.guarantees;
  const recentRevision = Math.max(1, highestSeen - random.pick([0, 1, 2, 5, 20, 100]));
  return {
    revision: random.chance(0.05) ? highestSeen + 1000 : recentRevision,
    consistency: random.chance(0.3) ? 'stale' : 'linearizable',
    timeoutMs: caller.plan.attemptMs,
  };
}

/**
 * Reads the balances of the bank accounts at a revision and checks their sum; 0 means the current revision. Passes null
 * if they could not be read.
 */
export function readBank(
  caller: WorkloadClient,
  revision: number,
  then: (balances: readonly number[] | null) => void,
): void {
  caller.read(
    scanOf(BANK, revision, caller.plan.attemptMs),
    (_, response) => {
      if (response?.type !== 'page') return then(null);
      const balances = response.entries.map(({ value }) => Number(text(value)));
      caller.guarantees.checkBalances(balances, response.revision);
      then(balances);
    },
    EXPECTED_READ_ERRORS,
  );
}

/** Reads page after page, all at the revision of the first. */
function scanPages(
  caller: WorkloadClient,
  range: ModelRange,
  options: Partial<ScanRequest>,
  revision: number,
  done: () => void,
): void {
  caller.read(
    scanOf(range, revision, caller.plan.attemptMs, options),
    (_, response) => {
      if (response?.type !== 'page' || response.next === null || caller.isRetired) return done();
      // Each page may come from another replica, which may be behind.
      scanPages(
        caller,
        { ...range, [options.reverse ? 'to' : 'from']: text(response.next) },
        options,
        response.revision,
        done,
      );
    },
    EXPECTED_READ_ERRORS,
  );
}

/** Reads the history of the range from `revision` on. Stops at its end, or once more than PAGES_MAX pages are read. */
function readHistoryPages(
  caller: WorkloadClient,
  range: ModelRange,
  options: Pick<HistoryRequest, 'consistency' | 'limit'>,
  revision: number,
  done: () => void,
): void {
  const readPage = (start: HistoryRequest['start'], pageNumber: number): void =>
    caller.read(
      { type: 'history', timeoutMs: caller.plan.attemptMs, ...bytesOf(range), ...options, start },
      (_, response) =>
        response?.type !== 'history' || response.next === null || pageNumber > PAGES_MAX
          ? done()
          : readPage(response.next, pageNumber + 1),
      EXPECTED_READ_ERRORS,
    );
  readPage({ revision, index: 0 }, 1);
}
