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

/** A revision reported in the response to an operation. */
interface ObservedRevision {
  readonly index: number;
  readonly start: number;
  readonly end: number;
  readonly revision: number;
  /** The key that was read. Null for a mutation, whose revision applies to the whole store. */
  readonly key: string | null;
  /** True if the operation created this revision, so no earlier operation can have it. */
  readonly isCreator: boolean;
}

export function checkRevisions(history: History): Findings {
  const findings = new Findings();
  const { operations } = history;
  const name = (index: number) => nameOperation(history, index);
  // Only reads by clients that report a revision. A negative index marks a read of a replica's state after the run.
  const reads = observedReadsOf(history).filter((read): read is ObservedRead & { modRevision: number } => {
    return read.index >= 0 && read.modRevision !== undefined;
  });
  const mutationRevisions: ObservedRevision[] = [];
  operations.forEach((operation: Operation & ResponseFields, index) => {
    const { outcome, start, end, revision } = operation;
    if (outcome !== 'ok' || end === null || revision === undefined) return;
    mutationRevisions.push({ index, start, end, revision, key: null, isCreator: hasChanged(operation) });
  });
  if (mutationRevisions.length + reads.length === 0) return findings;
  const writes = writesByKey(history);
  /** Maps each revision to the first operation that was assigned it. */
  const operationByRevision = new Map<number, number>();

  /**
   * Checks that revisions never go back in time. It visits the operations in order of their start, and keeps in
   * `highestByKey`, for each key, the highest revision among the operations that have already ended. A read is compared
   * with the entry for its key. A mutation is compared with the entry for null, which stands for the whole store.
   */
  function checkOrder(): void {
    const readRevisions = reads.map(({ index, start, end, modRevision, key }) => {
      return { index, start, end, revision: modRevision, key, isCreator: false };
    });
    const observations = sortedBy([...mutationRevisions, ...readRevisions], ({ index }) => index);
    const byEnd = sortedBy(observations, ({ end }) => end);
    const highestByKey = new Map<string | null, ObservedRevision>();
    // How many entries of `byEnd` have been merged into `highestByKey`.
    let mergedCount = 0;
    for (const { index, start, revision, key, isCreator } of sortedBy(observations, ({ start }) => start)) {
      for (
        let completed = byEnd[mergedCount];
        completed !== undefined && completed.end < start;
        completed = byEnd[++mergedCount]
      ) {
        const written = completed.isCreator ? writesOf(at(operations, completed.index), completed.index) : [];
        // The revision is a lower bound for the whole store, for the key that was read, and for each key written.
        for (const scope of [{ key: null }, completed, ...written]) {
          if (completed.revision > (highestByKey.get(scope.key)?.revision ?? -Infinity))
            highestByKey.set(scope.key, completed);
        }
      }
      const highestEarlier = highestByKey.get(key);
      if (highestEarlier === undefined || revision > highestEarlier.revision) continue;
      // An equal revision is wrong only if this operation claims to have created it. If both operations claim that,
      // `checkRevisionsUnique()` reports them.
      if (revision === highestEarlier.revision && (!isCreator || highestEarlier.isCreator)) continue;
      const explanation = `${name(index)} has revision ${revision}, but ${name(highestEarlier.index)}, which ended before it began, has ${highestEarlier.revision}`;
      findings.add('revision-went-back', key, [highestEarlier.index, index], explanation);
    }
  }

  /** No two mutations may create the same revision. Also fills `operationByRevision`, which `checkReads()` needs. */
  function checkRevisionsUnique(): void {
    for (const { index, revision, isCreator } of mutationRevisions) {
      const first = isCreator ? getOrCreate(operationByRevision, revision, () => index) : index;
      if (first === index) continue;
      findings.add(
        'revision-shared',
        null,
        [first, index],
        `${name(first)} and ${name(index)} both took revision ${revision}`,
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
        findings.add('revision-mismatch', key, [other, index], `${name(index)}: ${what}`);
      };
      // `creator` was assigned the revision that the read reports. `writer` is the only write of the value read.
      const [creator, writer] = [operationByRevision.get(modRevision), writerOf(read)];
      if (creator !== undefined && !couldHaveWritten(at(operations, creator), read)) {
        report(
          creator,
          `${formatValue(value)} at revision ${modRevision}, which is that of ${name(creator)}`,
        );
      } else if (writer?.revision !== undefined && writer.revision !== modRevision) {
        report(
          writer.index,
          `${formatValue(value)} at revision ${modRevision}, but ${name(writer.index)} returned revision ${writer.revision}`,
        );
      }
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
          `${name(index)} took revision ${txnRevision} and found ${formatValue(compare.key)} at ${compare.number}, ` +
          `but ${name(nextWrite.index)} wrote it at ${nextWrite.revision}`;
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
