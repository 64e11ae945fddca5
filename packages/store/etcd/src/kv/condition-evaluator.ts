/**
 * Evaluates the conditions of an etcd transaction by reading keys at one revision, to find out which branches it takes.
 * txn.ts uses this for read-only transactions, and for those that one native kvd transaction cannot express, such as
 * nested ones.
 *
 * Every read also adds a condition to `compares` (single keys) or `ranges`, which says "this is still unchanged".
 * txn.ts then sends the writes under those conditions, and starts over if one fails (optimistic concurrency).
 */
import type { Consistency, Entry, Compare as KvdCompare, RangeCompare, Revision } from '@kvd/store-protocol';
import type { Compare, RangeRequest, TxnRequest } from '../codec/kv-messages.js';
import type { Caller } from '../ports.js';
import { kvdRevision } from '../services/id-mapping.js';
import { isStatus, status, StatusError } from '../services/status.js';
import { comparesValues, evaluateCompare } from './compares.js';
import { findRange } from './range.js';
import { isSingleKey, rangeOf } from './ranges.js';
import { type RangeResult, readKey, readRange } from './reads.js';
import type { TxnPath, TxnStep } from './txn-responses.js';

/** A revision that the client specified has been compacted, so a retry would fail too. */
export class RequestedRevisionCompacted extends StatusError {
  constructor() {
    const { code, message } = status('compacted');
    super(code, message);
  }
}

export class ConditionEvaluator {
  readonly #caller: Caller;
  readonly #revision: Revision;
  readonly #consistency: Consistency;
  readonly compares: KvdCompare[] = [];
  readonly ranges: RangeCompare[] = [];
  /** The results of reads at past revisions. */
  readonly pastReads = new Map<RangeRequest, RangeResult>();

  constructor(caller: Caller, revision: Revision, consistency: Consistency) {
    this.#caller = caller;
    this.#consistency = consistency;
    this.#revision = revision;
  }

  /** Finds the branches to take. All conditions are about the state before the transaction. */
  async pathOf(request: TxnRequest): Promise<TxnPath> {
    let succeeded = true;
    for (const compare of request.compare) {
      if (await this.#evaluate(compare)) continue;
      succeeded = false;
      break;
    }
    const steps: TxnStep[] = [];
    for (const operation of succeeded ? request.success : request.failure) {
      const { request_txn: nestedTxn, request_range: range } = operation;
      if (range !== null && range.revision !== 0) this.pastReads.set(range, await this.#readPast(range));
      steps.push(nestedTxn === null ? { operation } : { operation, inner: await this.pathOf(nestedTxn) });
    }
    return { succeeded, steps };
  }

  async #evaluate(compare: Compare): Promise<boolean> {
    if (isSingleKey(compare)) {
      const entry = await this.#readKey(compare.key);
      return evaluateCompare(compare, entry === null ? [] : [entry]);
    }
    const range = rangeOf(compare);
    const query = { ...range, keysOnly: !comparesValues(compare) };
    const { entries, count } = await this.#caller.memory.discarding(() =>
      readRange(this.#caller, query, this.#revision),
    );
    // The range is unchanged if it has as many keys as before, and none of them was modified after this revision.
    this.ranges.push(
      { ...range, target: 'count', comparison: '=', number: count },
      { ...range, target: 'mod-revision', comparison: '<', number: this.#revision + 1 },
    );
    return evaluateCompare(compare, entries);
  }

  async #readPast(range: RangeRequest): Promise<RangeResult> {
    const revision = kvdRevision(range.revision);
    if (revision < 0) throw new RequestedRevisionCompacted();
    if (revision > this.#revision) throw status('futureRevision');
    try {
      return await findRange(this.#caller, range, revision, this.#consistency);
    } catch (error) {
      throw isStatus(error, 'compacted') ? new RequestedRevisionCompacted() : error;
    }
  }

  async #readKey(key: Uint8Array): Promise<Entry | null> {
    const { entry } = await readKey(this.#caller, key, this.#revision);
    this.compares.push({ key, target: 'mod-revision', comparison: '=', number: entry?.modRevision ?? 0 });
    return entry;
  }
}
