/**
 * Records the operations of the simulated clients, and checks that this history is linearizable. It uses the recorder
 * and checker of @kvd/checker, as do the fault tests on real processes (drills). That checker knows only single keys,
 * so a scan is recorded as a read of each key, and a range deletion as a deletion of each key. Transactions use
 * separate keys, and are checked against the reference model, an independent implementation of the data model.
 *
 * The checker's search for a valid order may be inconclusive. The following rules need no search, because every
 * response carries a revision:
 *
 * - An operation that began after another one ended does not have a lower revision. A mutation has a higher revision,
 *   which no other mutation has.
 * - A put that definitely failed is never observed.
 * - A read at a revision returns what the reference model has at that revision (responses.ts).
 */
import { checkHistory, type Completion, type FinalRead, HistoryRecorder } from '@kvd/checker';
import { type CommandResult, type Entry, hasChanged, type Response } from '@kvd/store-protocol';
import { text } from '../reference/entries.js';
import { ExpiryHistory } from './expiry-history.js';
import { safety } from './violation.js';

/** If the search needs more steps than this, the result for the key is inconclusive. */
const STEPS_MAX = 200_000;

/** `failed`: definitely had no effect. `unknown`: may take effect at any later time. */
type CallOutcome = 'ok' | 'failed' | 'unknown';

/** For each kind of operation: the single-key operation that it is recorded as, and the type of its response. */
const KINDS = {
  get: { recordedAs: 'get', responseType: 'entry' },
  scan: { recordedAs: 'get', responseType: 'page' },
  put: { recordedAs: 'put', responseType: 'put' },
  delete: { recordedAs: 'delete', responseType: 'deleted' },
  'delete-range': { recordedAs: 'delete', responseType: 'deleted' },
  erase: { recordedAs: 'delete', responseType: 'erased' },
  txn: { recordedAs: 'get', responseType: 'txn' },
} as const;

/** The response to a successful read, or the result of a successful mutation. */
type OperationResult = Extract<
  Response | CommandResult,
  { readonly type: (typeof KINDS)[keyof typeof KINDS]['responseType'] }
>;

interface CompletedOperation {
  readonly revision: number;
  /** Describes the operation in failure messages. */
  readonly description: string;
}

export interface InvokedOperation {
  readonly kind: keyof typeof KINDS;
  readonly keys: readonly string[];
  /** The value of a put. No two puts write the same value. */
  readonly value?: string;
}

export class HistoryChecker {
  readonly operations: { readonly client: number; outcome: CallOutcome | 'open' }[] = [];
  /** Every key that an operation has accessed. */
  readonly keys = new Set<string>();
  readonly expiring: ExpiryHistory;
  private readonly recorder: HistoryRecorder;
  /** The completed operation with the highest revision. */
  private latest: CompletedOperation = { revision: 0, description: '' };
  /** The description of the operation that created each revision. */
  private readonly operationByRevision = new Map<number, string>();

  constructor(private readonly nowMs: () => number) {
    this.recorder = new HistoryRecorder({ now: nowMs });
    this.expiring = new ExpiryHistory(nowMs);
  }

  /**
   * Records the invocation of an operation. `index` is its number in failure messages. Returns a function to call when
   * the operation completes. That function may throw a Violation, and returns the revision of the response, or 0 if the
   * operation did not succeed.
   */
  begin(
    index: number,
    client: number,
    { kind, keys, value = '' }: InvokedOperation,
  ): (outcome: CallOutcome, response: Response | null) => number {
    // Capture `latest` now: only operations that ended before this one began constrain its revision.
    const { recorder, latest: latestBefore } = this;
    const { recordedAs: op, responseType } = KINDS[kind];
    const operation: HistoryChecker['operations'][number] = { client, outcome: 'open' };
    this.operations.push(operation);
    for (const key of keys) this.keys.add(key);
    const calls = keys.map((key) => ({
      key,
      id: recorder.invoke(String(client), op === 'put' ? { op, key, value } : { op, key }),
    }));
    const completeEachKey = (completionOf: (key: string) => Completion): void => {
      for (const { key, id } of calls) recorder.complete(id, completionOf(key));
    };
    const invokedMs = this.nowMs();
    return (outcome, response) => {
      operation.outcome = outcome;
      if (outcome !== 'ok') {
        completeEachKey(() => ({ outcome: outcome === 'failed' ? 'fail' : outcome }));
        return 0;
      }
      const result = response?.type === 'result' ? response.result : response;
      if (result?.type !== responseType)
        throw safety(
          'answers',
          `operation #${index}, a ${kind}, got the unexpected response ${JSON.stringify(response)}`,
        );
      const { revision } = result;
      completeEachKey((key) => successOf(kind, key, result));
      const what = `${keys.join(' ')}${value && ` = ${value}`}`;
      const description = `[#${index} client ${client} ${kind} ${what}, revision ${revision}, ${invokedMs.toFixed(1)}-${this.nowMs().toFixed(1)} ms]`;
      this.checkRevision({ revision, description }, createsRevision(result), latestBefore);
      return revision;
    };
  }

  /**
   * Checks and records the revision of a successful operation. `latestBefore` has the highest revision among the
   * operations that ended before this one began.
   */
  private checkRevision(
    completed: CompletedOperation,
    hasCreatedRevision: boolean,
    latestBefore: CompletedOperation,
  ): void {
    const { revision, description } = completed;
    const revisionMin = hasCreatedRevision ? latestBefore.revision + 1 : latestBefore.revision;
    if (revision < revisionMin)
      throw safety(
        'linearizability',
        `${description} comes before ${latestBefore.description}, which ended before it began`,
      );
    if (hasCreatedRevision) {
      const other = this.operationByRevision.get(revision);
      if (other !== undefined)
        throw safety('linearizability', `${description} has the same revision as ${other}`);
      this.operationByRevision.set(revision, description);
    }
    if (revision > this.latest.revision) this.latest = completed;
  }

  /**
   * Checks the whole history. `finals` is each replica's final content, or empty if the replicas have not caught up.
   * `isComplete` means that the history contains every mutation, so that revisions can be counted.
   */
  check(finals: readonly FinalRead[], isComplete = true): void {
    this.expiring.check();
    const { operations } = this.recorder.history();
    const failedPutValues = new Set<unknown>(
      operations.flatMap((put) => (put.op === 'put' && put.outcome === 'fail' ? put.value : [])),
    );
    for (const read of operations)
      if (read.op === 'get' && failedPutValues.has(read.value))
        throw safety(
          'linearizability',
          `client ${read.client} sees ${read.value} at ${read.key}, although that put definitely failed`,
        );
    const { verdict, linearizability, lost, repeated, revisions } = checkHistory(
      { operations, finals, ...(isComplete && { baseRevision: 0 }) },
      { stepLimit: STEPS_MAX, violationsMax: 1 },
    );
    if (verdict !== 'violated') return;
    const [finding] = [...linearizability.violations, ...lost.list, ...repeated.list, ...revisions.list];
    throw safety(
      finding && 'kind' in finding ? finding.kind : 'linearizability',
      finding?.explanation ?? 'the history is not linearizable',
    );
  }
}

/** What a successful operation reports about one of its keys, in the checker's format. */
function successOf(kind: InvokedOperation['kind'], key: string, result: OperationResult): Completion {
  const outcome = 'ok';
  const { revision } = result;
  if (KINDS[kind].recordedAs === 'get') {
    const entry = entriesIn(result).find((each) => each !== null && text(each.key) === key);
    return { outcome, ...observedEntryOf(entry) };
  }
  if (kind === 'put') return { outcome, revision };
  if (kind === 'delete' && result.type === 'deleted') return { outcome, revision, deleted: result.deleted };
  // A range deletion or an erasure does not say which of its keys it deleted.
  return { outcome };
}

function entriesIn(result: OperationResult): readonly (Entry | null)[] {
  if (result.type === 'page') return result.entries;
  return result.type === 'entry' ? [result.entry] : [];
}

/** A deletion that removes nothing creates no revision, and neither does a transaction that changes nothing. */
function createsRevision(result: OperationResult): boolean {
  if (result.type === 'deleted') return result.deleted > 0;
  if (result.type === 'txn') return result.results.some(hasChanged);
  return result.type === 'put' || result.type === 'erased';
}

/** Converts an entry, or its absence, to the checker's format. */
export function observedEntryOf(entry: Entry | null | undefined): Omit<FinalRead, 'replica' | 'key'> {
  return entry
    ? { value: text(entry.value), modRevision: entry.modRevision, version: entry.version }
    : { value: null };
}
