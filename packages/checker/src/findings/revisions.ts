/**
 * Checks that the revisions returned to clients are consistent. Every mutation that changes something is assigned the
 * store's next revision, and a key carries the revision of its last write. These rules can be checked without a search:
 *
 * - An operation that starts after another has ended cannot have a smaller revision. A mutation must have a greater
 *   one.
 * - No two mutations have the same revision.
 * - A read of an entry at a revision returns what was written at that revision. A value that was written once has the
 *   revision that was returned to its writer.
 * - If a transaction was assigned revision 7 and found a key at revision 3, the key cannot have been written in
 *   between.
 */
import {
  type Reading,
  readingsOf,
  soleWriters,
  type Write,
  writesByKey,
  writesOf,
} from './reads-and-writes.js';
import { Findings } from './finding.js';
import { hasChanged, assignedRevision } from '../history/actions.js';
import type { Answer, History, Operation } from '../history/operation.js';
import { integerOf, shown } from '../history/text.js';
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
  readonly took: boolean;
}

export function checkRevisions(history: History): Findings {
  const findings = new Findings();
  const { operations } = history;
  const name = (index: number) => nameOperation(history, index);
  const readings = readingsOf(history).filter((reading): reading is Reading & { modRevision: number } => {
    return reading.index >= 0 && reading.modRevision !== undefined;
  });
  const ofMutations: ObservedRevision[] = [];
  operations.forEach((operation: Operation & Answer, index) => {
    const { outcome, start, end, revision } = operation;
    if (outcome !== 'ok' || end === null || revision === undefined) return;
    ofMutations.push({ index, start, end, revision, key: null, took: hasChanged(operation) });
  });
  if (ofMutations.length + readings.length === 0) return findings;
  const writes = writesByKey(history);
  /** Maps each revision to the first operation that was assigned it. */
  const operationByRevision = new Map<number, number>();

  /**
   * Sweeps through time, tracking for each key the highest revision among completed operations. The key null stands for
   * the whole store.
   */
  function checkOrder(): void {
    const ofReads = readings.map(({ index, start, end, modRevision, key }) => {
      return { index, start, end, revision: modRevision, key, took: false };
    });
    const observations = sortedBy([...ofMutations, ...ofReads], ({ index }) => index);
    const byEnd = sortedBy(observations, ({ end }) => end);
    const highest = new Map<string | null, ObservedRevision>();
    let ended = 0;
    for (const { index, start, revision, key, took } of sortedBy(observations, ({ start }) => start)) {
      for (let over = byEnd[ended]; over !== undefined && over.end < start; over = byEnd[++ended]) {
        const written = over.took ? writesOf(at(operations, over.index), over.index) : [];
        for (const about of [{ key: null }, over, ...written]) {
          if (over.revision > (highest.get(about.key)?.revision ?? -Infinity)) highest.set(about.key, over);
        }
      }
      const before = highest.get(key);
      if (before === undefined || revision > before.revision) continue;
      // Two operations that were assigned the same revision are reported by `checkShared()`.
      if (revision === before.revision && (!took || before.took)) continue;
      const explanation = `${name(index)} has revision ${revision}, but ${name(before.index)}, which ended before it began, has ${before.revision}`;
      findings.add('revision-went-back', key, [before.index, index], explanation);
    }
  }

  function checkShared(): void {
    for (const { index, revision, took } of ofMutations) {
      const first = took ? getOrCreate(operationByRevision, revision, () => index) : index;
      if (first === index) continue;
      findings.add(
        'revision-shared',
        null,
        [first, index],
        `${name(first)} and ${name(index)} both took revision ${revision}`,
      );
    }
  }

  function checkReads(): void {
    const writerOf = soleWriters(history, writes);
    const firstReadings = new Map<string, Reading>();
    for (const reading of readings) {
      const { key, value, modRevision, index } = reading;
      const report = (other: number, what: string) => {
        findings.add('revision-mismatch', key, [other, index], `${name(index)}: ${what}`);
      };
      const [taker, writer] = [operationByRevision.get(modRevision), writerOf(reading)];
      if (taker !== undefined && !couldLeave(at(operations, taker), reading)) {
        report(taker, `${shown(value)} at revision ${modRevision}, which is that of ${name(taker)}`);
      } else if (writer?.revision !== undefined && writer.revision !== modRevision) {
        report(
          writer.index,
          `${shown(value)} at revision ${modRevision}, but ${name(writer.index)} returned revision ${writer.revision}`,
        );
      }
      const first = getOrCreate(firstReadings, `${modRevision} ${key}`, () => reading);
      if (first.value === value) continue;
      report(
        first.index,
        `two values of ${shown(key)} at revision ${modRevision}: ${shown(first.value)} and ${shown(value)}`,
      );
    }
  }

  function checkCompared(): void {
    const revisionOf = ({ revision = 0 }: Write) => revision;
    const byRevision = new Map<string, Write[]>();
    operations.forEach((txn, index) => {
      const taken = assignedRevision(txn);
      if (txn.op !== 'txn' || !txn.succeeded || taken === undefined) return;
      for (const compare of txn.compares) {
        if (compare.target !== 'mod-revision' || compare.comparison !== '=' || compare.number === 0) continue;
        const ofKey = getOrCreate(byRevision, compare.key, () =>
          sortedBy(writes.get(compare.key) ?? [], revisionOf),
        );
        const between = ofKey[countWhile(ofKey, (write) => revisionOf(write) <= compare.number)];
        if (between === undefined || revisionOf(between) >= taken) continue;
        const explanation =
          `${name(index)} took revision ${taken} and found ${shown(compare.key)} at ${compare.number}, ` +
          `but ${name(between.index)} wrote it at ${between.revision}`;
        findings.add('revision-mismatch', compare.key, [between.index, index], explanation);
      }
    });
  }

  checkOrder();
  checkShared();
  checkReads();
  checkCompared();
  return findings;
}

/** True when the key may hold the value right after `operation`. */
function couldLeave(operation: Operation, { key, value }: Reading): boolean {
  return writesOf(operation, 0).some((write) => {
    if (write.key !== key) return false;
    if (operation.op === 'append') return value.endsWith(operation.value);
    return write.value === undefined ? integerOf(value) !== undefined : write.value === value;
  });
}
