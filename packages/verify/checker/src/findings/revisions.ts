/**
 * Checks that the revisions in a history (the recorded operations of clients on a key-value store) are consistent. As
 * in etcd, every mutation that changes something is assigned the store's next revision, and a key carries the revision
 * of its last write (`modRevision`). These rules can be checked without searching for a linearization:
 *
 * - An operation that starts after another has ended cannot report a smaller revision. If it changed something, it must
 *   report a greater one.
 * - No two mutations create the same revision.
 * - A read that reports `modRevision` r returns the value that was written at revision r. A value that was written only
 *   once has the revision that was returned to its writer.
 * - If a transaction was assigned revision 7 and found a key at revision 3, no write to the key has revision 4 to 6.
 *
 * Operations are identified by their `index` in the history.
 */
import {
  type ObservedRead,
  observedReadsOf,
  makeSoleWriterLookup,
  type ObservedWrite,
  writesByKey,
  writesOf,
} from './reads-and-writes.js';
import { Findings } from './finding.js';
import { hasChanged, assignedRevision } from '../history/actions.js';
import type { ResponseFields, History, Operation } from '../history/operation.js';
import { integerOf, formatValue } from '../history/text.js';
import { nameOperation } from '../history/describe.js';
import { at, countWhile, getOrCreate, sortedBy } from '../lists.js';

/** Used in place of a key for what concerns all keys. */
const WHOLE_STORE = null;

/** A revision reported in the response to an operation. */
interface ObservedRevision {
  readonly index: number;
  readonly start: number;
  readonly end: number;
  readonly revision: number;
  /** The key that was read. WHOLE_STORE for a mutation. */
  readonly key: string | null;
  /** True if the operation created this revision, so no earlier operation can have it. */
  readonly isCreator: boolean;
}

export function checkRevisions(history: History): Findings {
  const findings = new Findings();
  const { operations } = history;
  /** How a finding's explanation refers to an operation. */
  const labelOf = (index: number) => nameOperation(history, index);
  // Only reads by clients that report a revision. A negative index marks a read of a replica's state after the run.
  const reads = observedReadsOf(history).filter((read): read is ObservedRead & { modRevision: number } => {
    return read.index >= 0 && read.modRevision !== undefined;
  });
  const mutationRevisions: ObservedRevision[] = [];
  operations.forEach((operation: Operation & ResponseFields, index) => {
    const { outcome, start, end, revision } = operation;
    if (outcome !== 'ok' || end === null || revision === undefined) return;
    mutationRevisions.push({
      index,
      start,
      end,
      revision,
      key: WHOLE_STORE,
      isCreator: hasChanged(operation),
    });
  });
  if (mutationRevisions.length + reads.length === 0) return findings;
  const writes = writesByKey(history);
  /** Maps each revision to the first operation that was assigned it. */
  const operationByRevision = new Map<number, number>();

  /**
   * Checks that revisions never go back in time. It visits the operations in order of their start, and keeps in
   * `highestByKey`, for each key, the highest revision among the operations that have already ended. A read is compared
   * with the entry for its key. A mutation is compared with the entry for WHOLE_STORE.
   */
  function checkOrder(): void {
    const readRevisions = reads.map(({ index, start, end, modRevision, key }) => {
      return { index, start, end, revision: modRevision, key, isCreator: false };
    });
    const observations = sortedBy([...mutationRevisions, ...readRevisions], ({ index }) => index);
    const byEnd = sortedBy(observations, ({ end }) => end);
    const highestByKey = new Map<string | null, ObservedRevision>();
    // The index in `byEnd` of the next operation to end.
    let endedCount = 0;
    for (const { index, start, revision, key, isCreator } of sortedBy(observations, ({ start }) => start)) {
      while (endedCount < byEnd.length && at(byEnd, endedCount).end < start) {
        recordEnded(at(byEnd, endedCount), highestByKey);
        endedCount += 1;
      }
      const highestEarlier = highestByKey.get(key);
      if (highestEarlier === undefined || revision > highestEarlier.revision) continue;
      // An equal revision is wrong only if this operation claims to have created it. If both operations claim that,
      // `checkRevisionsUnique()` reports them.
      if (revision === highestEarlier.revision && (!isCreator || highestEarlier.isCreator)) continue;
      const explanation = `${labelOf(index)} has revision ${revision}, but ${labelOf(highestEarlier.index)}, which ended before it began, has ${highestEarlier.revision}`;
      findings.add('revision-went-back', key, [highestEarlier.index, index], explanation);
    }
  }

  /** Makes an ended operation's revision a lower bound for the whole store, the key it read, and the keys it wrote. */
  function recordEnded(ended: ObservedRevision, highestByKey: Map<string | null, ObservedRevision>): void {
    const endedWrites = ended.isCreator ? writesOf(at(operations, ended.index), ended.index) : [];
    for (const key of [WHOLE_STORE, ended.key, ...endedWrites.map((write) => write.key)])
      if (ended.revision > (highestByKey.get(key)?.revision ?? -Infinity)) highestByKey.set(key, ended);
  }

  /** No two mutations may create the same revision. Also fills `operationByRevision`, which `checkReads()` needs. */
  function checkRevisionsUnique(): void {
    for (const { index, revision, isCreator } of mutationRevisions) {
      const first = isCreator ? getOrCreate(operationByRevision, revision, () => index) : index;
      if (first === index) continue;
      findings.add(
        'revision-shared',
        WHOLE_STORE,
        [first, index],
        `${labelOf(first)} and ${labelOf(index)} both took revision ${revision}`,
      );
    }
  }

  /** A read at a revision must return what was written at that revision. */
  function checkReads(): void {
    const writerOf = makeSoleWriterLookup(history, writes);
    const firstReads = new Map<string, ObservedRead>();
    for (const read of reads) {
      const { key, value, modRevision, index } = read;
      const report = (other: number, what: string) => {
        findings.add('revision-mismatch', key, [other, index], `${labelOf(index)}: ${what}`);
      };
      // `creator` was assigned the revision that the read reports. `writer` is the only write of the value read.
      const creator = operationByRevision.get(modRevision);
      const writer = writerOf(read);
      if (creator !== undefined && !couldHaveWritten(at(operations, creator), read)) {
        report(
          creator,
          `${formatValue(value)} at revision ${modRevision}, which is that of ${labelOf(creator)}`,
        );
      } else if (writer?.revision !== undefined && writer.revision !== modRevision) {
        report(
          writer.index,
          `${formatValue(value)} at revision ${modRevision}, but ${labelOf(writer.index)} returned revision ${writer.revision}`,
        );
      }
      // All reads of one key at one revision must return the same value.
      const first = getOrCreate(firstReads, `${modRevision} ${key}`, () => read);
      if (first.value === value) continue;
      report(
        first.index,
        `two values of ${formatValue(key)} at revision ${modRevision}: ${formatValue(first.value)} and ${formatValue(value)}`,
      );
    }
  }

  /**
   * If a transaction's condition "the key's mod-revision = r" held, no write to the key can have a revision between r
   * and the transaction's own. (r = 0 means that the key was absent, and is not checked.)
   */
  function checkModRevisionCompares(): void {
    const revisionOf = ({ revision = 0 }: ObservedWrite) => revision;
    const sortedWritesByKey = new Map<string, ObservedWrite[]>();
    operations.forEach((txn, index) => {
      const txnRevision = assignedRevision(txn);
      if (txn.op !== 'txn' || !txn.succeeded || txnRevision === undefined) return;
      for (const compare of txn.compares) {
        if (compare.target !== 'mod-revision' || compare.comparison !== '=' || compare.number === 0) continue;
        const keyWrites = getOrCreate(sortedWritesByKey, compare.key, () =>
          sortedBy(writes.get(compare.key) ?? [], revisionOf),
        );
        // The first write to the key after the compared revision.
        const nextWrite = keyWrites[countWhile(keyWrites, (write) => revisionOf(write) <= compare.number)];
        if (nextWrite === undefined || revisionOf(nextWrite) >= txnRevision) continue;
        const explanation =
          `${labelOf(index)} took revision ${txnRevision} and found ${formatValue(compare.key)} at ${compare.number}, ` +
          `but ${labelOf(nextWrite.index)} wrote it at ${nextWrite.revision}`;
        findings.add('revision-mismatch', compare.key, [nextWrite.index, index], explanation);
      }
    });
  }

  checkOrder();
  checkRevisionsUnique();
  checkReads();
  checkModRevisionCompares();
  return findings;
}

/** True when the key may hold the value right after `operation`. */
function couldHaveWritten(operation: Operation, { key, value }: ObservedRead): boolean {
  return writesOf(operation, 0).some((write) => {
    if (write.key !== key) return false;
    if (operation.op === 'append') return value.endsWith(operation.value);
    // An undefined value here is an increment whose result is unknown, so any integer is possible.
    return write.value === undefined ? integerOf(value) !== undefined : write.value === value;
  });
}
