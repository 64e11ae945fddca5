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
import { type Entry, hasChanged, type Response } from '@kvd/protocol';
import { text } from '../reference/txn-model.js';
import { safety } from './violation.js';

/** If the search needs more steps than this, the result for the key is inconclusive. */
const STEPS_MAX = 200_000;

/** `failed`: definitely had no effect. `unknown`: may take effect at any later time. */
type CallOutcome = 'ok' | 'failed' | 'unknown';

/** For each kind of operation: the operation that the checker treats it as, and its response type. */
const KINDS = {
  get: ['get', 'entry'],
  scan: ['get', 'page'],
  put: ['put', 'put'],
  delete: ['delete', 'deleted'],
  'delete-range': ['delete', 'deleted'],
  txn: ['get', 'txn'],
} as const;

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
  private readonly recorder: HistoryRecorder;
  /** The completed operation with the highest revision. */
  private latest = { revision: 0, name: '' };
  private readonly operationByRevision = new Map<number, string>();

  constructor(private readonly nowMs: () => number) {
    this.recorder = new HistoryRecorder({ now: nowMs });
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
    const { recorder, latest } = this;
    const [op, expected] = KINDS[kind];
    const operation: HistoryChecker['operations'][number] = { client, outcome: 'open' };
    this.operations.push(operation);
    for (const key of keys) this.keys.add(key);
    const calls = keys.map((key) => ({
      key,
      id: recorder.invoke(String(client), op === 'put' ? { op, key, value } : { op, key }),
    }));
    const complete = (completionOf: (key: string) => Completion): void => {
      for (const { key, id } of calls) recorder.complete(id, completionOf(key));
    };
    const invokedMs = this.nowMs();
    return (outcome, response) => {
      operation.outcome = outcome;
      if (outcome !== 'ok') {
        complete(() => ({ outcome: outcome === 'failed' ? 'fail' : outcome }));
        return 0;
      }
      const result = response?.type === 'result' ? response.result : response;
      if (result?.type !== expected)
        throw safety(
          'answers',
          `operation #${index}, a ${kind}, got the unexpected response ${JSON.stringify(response)}`,
        );
      const { revision } = result;
      const entries = result.type === 'page' ? result.entries : result.type === 'entry' ? [result.entry] : [];
      complete((key) => ({
        outcome,
        ...(op === 'get' &&
          observedEntryOf(entries.find((entry) => entry !== null && text(entry.key) === key))),
        ...(kind === 'put' && { revision }),
        ...(kind === 'delete' && result.type === 'deleted' && { revision, deleted: result.deleted }),
      }));

      const what = `${keys.join(' ')}${value && ` = ${value}`}`;
      const name = `[#${index} client ${client} ${kind} ${what}, revision ${revision}, ${invokedMs.toFixed(1)}-${this.nowMs().toFixed(1)} ms]`;
      // A deletion that removes nothing creates no revision, and neither does a transaction that changes nothing.
      const createdRevision =
        result.type === 'put' ||
        (result.type === 'deleted' && result.deleted > 0) ||
        (result.type === 'txn' && result.results.some(hasChanged));
      // The revision must be at least that of `latest`, and higher if this operation created it.
      if (revision < latest.revision + Number(createdRevision))
        throw safety('linearizability', `${name} comes before ${latest.name}, which ended before it began`);
      if (createdRevision && this.operationByRevision.has(revision))
        throw safety(
          'linearizability',
          `${name} has the same revision as ${this.operationByRevision.get(revision)}`,
        );
      if (createdRevision) this.operationByRevision.set(revision, name);
      if (revision > this.latest.revision) this.latest = { revision, name };
      return revision;
    };
  }

  /**
   * Checks the whole history. `finals` is each replica's final content, or empty if the replicas have not caught up.
   * `isComplete` means that the history contains every mutation, so that revisions can be counted.
   */
  check(finals: readonly FinalRead[], isComplete = true): void {
    const { operations } = this.recorder.history();
    const failed = new Set<unknown>(
      operations.flatMap((put) => (put.op === 'put' && put.outcome === 'fail' ? put.value : [])),
    );
    for (const read of operations)
      if (read.op === 'get' && failed.has(read.value))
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

/** Converts an entry, or its absence, to the checker's format. */
export function observedEntryOf(entry: Entry | null | undefined): Omit<FinalRead, 'replica' | 'key'> {
  return entry
    ? { value: text(entry.value), modRevision: entry.modRevision, version: entry.version }
    : { value: null };
}
