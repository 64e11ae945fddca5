/**
 * Builds etcd's response to a transaction that kvd has already executed. Only the writes went through the log, so the
 * results of Range operations and `prev_kv` are read afterward, from past revisions.
 *
 * In etcd, each operation sees the writes of the operations before it. In `[get a, put a, get a]`, the first get is
 * therefore read at the revision before the transaction, and the second at the transaction's own revision. The builder
 * goes through the operations in order, and tracks which ranges have been written so far.
 */
import { type Entry, type Revision, rangeOfKey, scopedRanges } from '@kvd/store-protocol';
import type { DraftOf } from '../codec/message.js';
import type {
  DeleteRangeRequest,
  RangeRequest,
  RequestOp,
  ResponseOp,
  TxnResponseDraft,
} from '../codec/kv-messages.js';
import type { Caller } from '../ports.js';
import { etcdRevision } from '../services/id-mapping.js';
import { filterAndSort, findRange, hasFilters, keyValue, rangeResponse } from './range.js';
import { containsKey, isSingleKey, type KeyRange, rangesOverlap, rangeOf } from './ranges.js';
import { type RangeResult, readKey, readRange } from './reads.js';
import { entriesBeforeDeletion, entriesBeforeWrite } from './state-before-write.js';

/** Each of these reads may return the largest value before any is counted (response-memory.ts). */
const CONCURRENT_STEPS_MAX = 4;

/** The branch that a transaction took (`success` if `succeeded`, else `failure`), with its operations as `steps`. */
export interface TxnPath {
  readonly succeeded: boolean;
  readonly steps: readonly TxnStep[];
}

/** One operation of a branch that was taken. */
export interface TxnStep {
  readonly operation: RequestOp;
  /** If the operation is a nested transaction: the branches that it took. */
  readonly inner?: TxnPath;
}

/** The outcome of an executed transaction. */
export interface TxnOutcome {
  readonly path: TxnPath;
  readonly revision: Revision;
  /**
   * True if the transaction changed anything. `revision` is then the revision that it created, and the state before it
   * has the preceding revision.
   */
  readonly changed: boolean;
  /** The number of keys that each deletion removed, in order. */
  readonly deleted: readonly number[];
  /** The results of operations that read a past revision. */
  readonly pastReads: ReadonlyMap<RangeRequest, RangeResult>;
}

export class TxnResponseBuilder {
  readonly #caller: Caller;
  readonly #outcome: TxnOutcome;
  /** The ranges written by the operations before the current one. This is a prefix of `#allWrites`. */
  readonly #earlierWrites: KeyRange[] = [];
  /** The ranges written by all operations, in order. Empty if the transaction changed nothing. */
  readonly #allWrites: readonly KeyRange[];
  /** The number of deletions handled so far, and thus the next index into `outcome.deleted`. */
  #deletionIndex = 0;
  /** True once an operation has changed something. */
  #hasChanged = false;

  constructor(caller: Caller, outcome: TxnOutcome) {
    this.#caller = caller;
    this.#outcome = outcome;
    this.#allWrites = outcome.changed ? operationsOf(outcome.path).flatMap(rangesWrittenBy) : [];
  }

  async build({ succeeded, steps }: TxnPath): Promise<TxnResponseDraft> {
    const responses: DraftOf<typeof ResponseOp>[] = [];
    let start = 0;
    while (start < steps.length) {
      const group = concurrentStepsFrom(steps, start);
      const building = group.map((step) => this.#buildStep(step));
      // No step may go on reading after the call has failed, or it would reserve memory that nobody returns.
      await Promise.allSettled(building);
      responses.push(...(await Promise.all(building)));
      start += group.length;
    }
    return { header: {}, succeeded, responses };
  }

  /**
   * Builds the response of one operation. Single-key steps run concurrently, so they must read and update the builder's
   * fields before their first await.
   */
  async #buildStep({ operation, inner }: TxnStep): Promise<DraftOf<typeof ResponseOp>> {
    const { request_range: range, request_put: put, request_delete_range: deletion } = operation;
    if (inner !== undefined) return { response_txn: await this.build(inner) };
    if (range !== null) {
      const header = this.#header();
      return { response_range: { header, ...rangeResponse(await this.#readRangeAtStep(range), range) } };
    }
    if (put !== null) {
      this.#recordWrite(operation);
      this.#hasChanged = true;
      const header = this.#header();
      const { entry } = put.prev_kv
        ? await readKey(this.#caller, put.key, this.#revisionBeforeTxn)
        : { entry: null };
      if (entry !== null) await this.#caller.memory.add([entry]);
      return { response_put: { header, prev_kv: entry && keyValue(entry) } };
    }
    // The remaining kind of operation is a deletion.
    const deleted = this.#outcome.deleted[this.#deletionIndex] ?? 0;
    this.#deletionIndex += 1;
    const deletedEntries = deleted > 0 && deletion?.prev_kv ? await this.#entriesDeletedBy(deletion) : [];
    this.#recordWrite(operation);
    if (deleted > 0) this.#hasChanged = true;
    const header = this.#header();
    return {
      response_delete_range: { header, deleted, prev_kvs: deletedEntries.map((entry) => keyValue(entry)) },
    };
  }

  /**
   * The header of an operation's response. Until an operation has changed something, it carries the revision before the
   * transaction.
   */
  #header(): { readonly revision: Revision } {
    return { revision: etcdRevision(this.#hasChanged ? this.#revisionAfterTxn : this.#revisionBeforeTxn) };
  }

  #recordWrite(operation: RequestOp): void {
    if (this.#outcome.changed) this.#earlierWrites.push(...rangesWrittenBy(operation));
  }

  get #revisionBeforeTxn(): Revision {
    const { revision, changed } = this.#outcome;
    return changed ? revision - 1 : revision;
  }

  get #revisionAfterTxn(): Revision {
    return this.#outcome.revision;
  }

  /** The entries that a deletion removed, without those that an earlier one had removed. */
  async #entriesDeletedBy(deletion: DeleteRangeRequest): Promise<readonly Entry[]> {
    const entries = await entriesBeforeDeletion(this.#caller, rangeOf(deletion), this.#revisionAfterTxn);
    return entries.filter((entry) => !this.#wasKeyWritten(entry));
  }

  /** True if an operation before the current one has changed this key. */
  #wasKeyWritten({ key }: Entry): boolean {
    return this.#earlierWrites.some((written) => containsKey(written, key));
  }

  /** Reads a range as it was between the operations before this one and those after it. */
  async #readRangeAtStep(request: RangeRequest): Promise<RangeResult> {
    const past = this.#outcome.pastReads.get(request);
    if (past !== undefined) return past;
    const range = rangeOf(request);
    const isWrittenEarlier = this.#earlierWrites.some((written) => rangesOverlap(written, range));
    const isWrittenLater = this.#allWrites
      .slice(this.#earlierWrites.length)
      .some((written) => rangesOverlap(written, range));
    if (!isWrittenLater) return findRange(this.#caller, request, this.#revisionAfterTxn);
    if (!isWrittenEarlier && !this.#caller.ports.hasUsedKeyTtls())
      return findRange(this.#caller, request, this.#revisionBeforeTxn);
    // Merge the states before and after the transaction, key by key. Later steps may run meanwhile.
    const earlierWrites = [...this.#earlierWrites];
    const wasWritten = ({ key }: Entry): boolean =>
      earlierWrites.some((written) => containsKey(written, key));
    const before = await entriesBeforeWrite(this.#caller, range, this.#revisionAfterTxn);
    const after = isWrittenEarlier
      ? (await readRange(this.#caller, range, this.#revisionAfterTxn)).entries
      : [];
    const entries = [...before.filter((entry) => !wasWritten(entry)), ...after.filter(wasWritten)];
    const sorted = entries.toSorted((a, b) => Buffer.compare(a.key, b.key));
    return {
      entries: filterAndSort(sorted, request),
      count: sorted.length,
      revision: this.#outcome.revision,
    };
  }
}

/**
 * The steps from `start` on that may be built concurrently: a few consecutive single-key steps. Any other step is built
 * alone, because its result may be large.
 */
function concurrentStepsFrom(steps: readonly TxnStep[], start: number): readonly TxnStep[] {
  const next = steps.slice(start, start + CONCURRENT_STEPS_MAX);
  const firstLargeStep = next.findIndex((step) => !isSingleKeyStep(step));
  return firstLargeStep < 0 ? next : next.slice(0, Math.max(1, firstLargeStep));
}

/** True if the step's response holds at most one key. */
function isSingleKeyStep({ operation, inner }: TxnStep): boolean {
  const { request_range: range, request_delete_range: deletion } = operation;
  if (inner !== undefined || deletion?.prev_kv === true) return false;
  return range === null || (isSingleKey(range) && !hasFilters(range));
}

/** The operations that were executed, with nested transactions flattened. */
export function operationsOf({ steps }: TxnPath): readonly RequestOp[] {
  return steps.flatMap(({ operation, inner }) => (inner === undefined ? [operation] : operationsOf(inner)));
}

function rangesWrittenBy({
  request_put: put,
  request_delete_range: deletion,
}: RequestOp): readonly KeyRange[] {
  if (put !== null) return [rangeOfKey(put.key)];
  return deletion === null ? [] : scopedRanges(rangeOf(deletion));
}
