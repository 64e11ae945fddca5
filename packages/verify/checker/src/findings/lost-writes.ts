/**
 * Detects lost writes in a history (the recorded operations of clients on a key-value store). Every acknowledged write
 * must survive to the end of the run, on every replica. The evidence is the final reads: one for each key and replica,
 * taken after all clients have stopped and all replicas have caught up.
 *
 * - A key must hold the result of a write that may have been its last. A write cannot have been the last if an
 *   acknowledged write to the same key started after it ended. A write with an unknown outcome may be the last one, but
 *   it never counts as lost.
 * - A key that was only ever incremented must hold the sum of all acknowledged increments and some of the unknown ones.
 * - A key's version must count all writes that were acknowledged before the version was read.
 *
 * The linearizability search finds the remaining cases: final values that no ordering of the operations produces.
 *
 * An operation is one client request. A `KeyWrite` is its net effect on one key, so a transaction that writes two keys
 * has two. If a transaction's outcome is unknown, it has them for each branch that it may have taken. `write.step` is
 * the operation in the form that the linearizability search uses, and `step.operation` is its index in the history. If
 * an operation's outcome is unknown, the `end` of its step and of its writes is Infinity.
 */
import { observedReadsOf, writesByKey } from './reads-and-writes.js';
import { Findings } from './finding.js';
import { actionsOf, mayChange } from '../history/actions.js';
import { type FinalRead, type History, initialValueOf } from '../history/operation.js';
import { hasPrefix, integerOf, formatValue } from '../history/text.js';
import { nameOperation } from '../history/describe.js';
import { partition } from '../linearizability/partition.js';
import { at, countWhile, distinct, groupBy, minOf, maxOf, getOrCreate, sortedBy } from '../lists.js';
import {
  isKnown as isAcknowledged,
  type KeyAccess as KeyWrite,
  accessesOf as keyEffectsOf,
  writes as isWrite,
} from '../search/steps.js';

/**
 * Finds lost writes.
 * @throws HistoryError when the history is too large
 */
export function checkLostWrites(history: History): Findings {
  const findings = new Findings();
  const { finals: finalReads } = history;
  if (finalReads?.length) checkAllFinalReads(history, finalReads, findings);
  // A version counts the writes in the history only if all keys start out absent.
  if (initialValueOf(history) === null) checkVersions(history, findings);
  return findings;
}

/** Checks each final read against the writes to its key, and against the final reads of the other replicas. */
function checkAllFinalReads(history: History, finalReads: readonly FinalRead[], findings: Findings): void {
  // The writes to each key. `partition()` converts operations to steps, in which a key is an index into `keys`.
  const keyWritesByKey = new Map<string, KeyWrite[]>();
  for (const { keys, steps } of partition(history).groups) {
    for (const write of steps.flatMap(keyEffectsOf).filter(isWrite))
      getOrCreate(keyWritesByKey, at(keys, write.key), () => []).push(write);
  }
  for (const [key, reads] of groupBy(finalReads, (read) => read.key)) {
    for (const read of reads) {
      checkFinalValue(history, keyWritesByKey.get(key) ?? [], read, findings);
      checkSum(history, keyWritesByKey.get(key) ?? [], read, findings);
    }
    checkReplicasAgree(key, reads, findings);
  }
}

/** Checks that the final reads of one key have the same value, and the same revision wherever they report one. */
function checkReplicasAgree(key: string, reads: readonly FinalRead[], findings: Findings): void {
  const first = at(reads, 0);
  for (const other of reads) {
    const haveRevisions = first.modRevision !== undefined && other.modRevision !== undefined;
    const revisionsDiffer = haveRevisions && first.modRevision !== other.modRevision;
    if (first.value === other.value && !revisionsDiffer) continue;
    const explanation = `in the end replica ${first.replica} holds ${describeFinalRead(first)} under ${formatValue(key)}, but replica ${other.replica} ${describeFinalRead(other)}`;
    findings.add('replicas-differ', key, [], explanation);
  }
}

function describeFinalRead({ value, modRevision }: FinalRead): string {
  return formatValue(value) + (modRevision === undefined ? '' : ` (revision ${modRevision})`);
}

/** Reports the acknowledged writes that one final read shows to be lost, or a final value that nobody wrote. */
function checkFinalValue(
  history: History,
  keyWrites: readonly KeyWrite[],
  read: FinalRead,
  findings: Findings,
): void {
  const { replica, key, value, modRevision } = read;
  // A write is lost if its revision is above the key's final revision. If either revision was not reported, the
  // comparison is false: 0 is above no revision, and no revision is above Infinity.
  const finalRevision = modRevision ?? Infinity;
  let lost = keyWrites.filter(({ step }) => (step.revision ?? 0) > finalRevision);
  if (lost.length === 0) {
    // Otherwise go by time: one of the writes that may have been the last must explain the value.
    const latestAcknowledgedStart = maxOf(keyWrites.filter(isAcknowledged), ({ start }) => start);
    const possiblyLast = keyWrites.filter(({ end }) => end >= latestAcknowledgedStart);
    if (possiblyLast.some((write) => mayHaveProduced(write, value))) return;
    lost = possiblyLast.filter(isAcknowledged);
  }
  const description = `replica ${replica} holds ${formatValue(value)}`;
  const revision = modRevision === undefined ? '' : ` of revision ${modRevision}`;
  for (const { operation } of lost.map(({ step }) => step)) {
    const explanation = `${nameOperation(history, operation)} was acknowledged, but ${description}${revision} in the end`;
    findings.add('lost-write', key, [operation], explanation);
  }
  if (lost.length > 0 || value === initialValueOf(history)) return;
  findings.add(
    'lost-write',
    key,
    [],
    `${description} under ${formatValue(key)} in the end, which nobody wrote`,
  );
}

/** True if the key can hold `value` right after this write. */
function mayHaveProduced(write: KeyWrite, value: FinalRead['value']): boolean {
  const { sets: newValue, appends: suffix } = write;
  if (suffix === undefined) return newValue === value;
  // The result depends on the previous value, so only its ending is known. An increment whose result was not recorded
  // has the empty suffix, which every value ends with; checkSum() checks counters.
  return value?.endsWith(suffix) ?? false;
}

/** For a key that was only ever incremented, checks that its final value is a possible sum of the increments. */
function checkSum(
  history: History,
  keyWrites: readonly KeyWrite[],
  read: FinalRead,
  findings: Findings,
): void {
  const [initial, finalValue] = [integerOf(initialValueOf(history)), integerOf(read.value)];
  if (initial === undefined || finalValue === undefined || keyWrites.length === 0) return;
  if (keyWrites.some(({ adds: increment }) => increment === undefined)) return;
  // Compute the range of possible sums. Each operation adds one of its alternatives: the amount of any branch that it
  // may have taken, or 0 if its outcome is unknown.
  let [lowest, highest] = [initial, initial];
  for (const [step, branchWrites] of groupBy(keyWrites, (write) => write.step)) {
    const amounts = branchWrites.map(({ adds: increment = 0 }) => BigInt(increment));
    if (!isAcknowledged(step)) amounts.push(0n);
    lowest += amounts.reduce((a, b) => (b < a ? b : a));
    highest += amounts.reduce((a, b) => (b > a ? b : a));
  }
  if (lowest <= finalValue && finalValue <= highest) return;
  const range = lowest === highest ? lowest : `from ${lowest} to ${highest}`;
  const explanation = `replica ${read.replica} holds ${finalValue} under ${formatValue(read.key)} in the end, but the increments add up to ${range}`;
  findings.add('sum-wrong', read.key, [], explanation);
}

/**
 * Checks that the version of a key includes every write that was acknowledged before the version was read. A version
 * counts the writes since the key was created, so the check applies only to keys that cannot have been deleted earlier.
 * Reports each key at most once, and skips keys that already have a finding.
 */
function checkVersions(history: History, findings: Findings): void {
  const reads = observedReadsOf(history).filter(({ version }) => version !== undefined);
  if (reads.length === 0) return;
  const writeTimesOf = writeTimesByKey(history);
  for (const { key, version = 0, index, start, end, name } of reads) {
    const { acknowledgedEnds, firstDeletionStart } = writeTimesOf(key);
    const acknowledgedWrites = countWhile(acknowledgedEnds, (writeEnd) => writeEnd < start);
    const mayBeDeleted = firstDeletionStart < Infinity && firstDeletionStart <= end;
    if (version >= acknowledgedWrites || findings.keys.has(key) || mayBeDeleted) continue;
    const explanation = `${name()}: version ${version} of ${formatValue(key)}, but ${acknowledgedWrites} writes of it were acknowledged before`;
    findings.add('lost-write', key, [index], explanation);
  }
}

interface WriteTimes {
  /** When each acknowledged write of the key ended, in ascending order. */
  readonly acknowledgedEnds: readonly number[];
  /** The earliest start of an operation that may have deleted the key, or Infinity if there is none. */
  readonly firstDeletionStart: number;
}

/** Returns a function that gives the WriteTimes of a key, and computes them only once for each key. */
function writeTimesByKey(history: History): (key: string) => WriteTimes {
  // An action is a get, put, delete, … inside a transaction, or the whole of any other operation.
  const prefixDeletions = history.operations.flatMap((operation) => {
    return actionsOf(operation)
      .filter(mayChange)
      .flatMap(({ action }) => ('prefix' in action ? { prefix: action.prefix, operation } : []));
  });
  const byKey = writesByKey(history);
  const compute = (key: string): WriteTimes => {
    const keyWrites = byKey.get(key) ?? [];
    // A transaction counts once, even if it writes the key several times. A null value is a deletion.
    const writers = distinct(
      keyWrites.filter(({ value }) => value !== null).map(({ operation }) => operation),
    );
    const ends = writers.flatMap(({ outcome, end }) => (outcome === 'ok' ? (end ?? []) : []));
    const deletions = [
      ...keyWrites.filter(({ value }) => value === null),
      ...prefixDeletions.filter(({ prefix }) => hasPrefix(key, prefix)),
    ];
    return {
      acknowledgedEnds: sortedBy(ends, Number),
      firstDeletionStart: minOf(deletions, ({ operation }) => operation.start),
    };
  };
  const cache = new Map<string, WriteTimes>();
  return (key) => getOrCreate(cache, key, () => compute(key));
}
