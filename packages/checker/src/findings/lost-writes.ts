/**
 * Detects lost writes in a history (the recorded operations of clients on a key-value store). Every acknowledged write
 * must survive to the end of the run, on every replica. The evidence is the final reads: one for each key and replica,
 * taken after all clients have stopped and all replicas have caught up.
 *
 * - A key must hold the result of a write that may have been its last: one after whose end no acknowledged write to the
 *   key started. A write with an unknown outcome may be the last one, but it never counts as lost.
 * - A key that was only ever incremented must hold the sum of all acknowledged increments and some of the unknown ones.
 * - A key's version must count all writes that were acknowledged before the version was read.
 *
 * The linearizability search finds the remaining cases: final values that no ordering of the operations produces.
 *
 * This file borrows the search's data model. A step is one operation; `isKnown()` means that it was acknowledged, and
 * otherwise its `end` is Infinity. A `KeyAccess` is the effect of a step on one key: it `sets` a value, `appends` text
 * or `adds` a number. A transaction with an unknown outcome has an access for each branch that it may have taken.
 */
import { observedReadsOf, writesByKey } from './reads-and-writes.js';
import { Findings } from './finding.js';
import { actionsOf, mayChange } from '../history/actions.js';
import { type FinalRead, type History, initialValueOf } from '../history/operation.js';
import { hasPrefix, integerOf, formatValue } from '../history/text.js';
import { nameOperation } from '../history/describe.js';
import { partition } from '../linearizability/partition.js';
import { at, countWhile, distinct, groupBy, minOf, maxOf, getOrCreate, sortedBy } from '../lists.js';
import { isKnown, type KeyAccess, accessesOf, writes } from '../search/steps.js';

/**
 * Finds lost writes.
 * @throws HistoryError when the history is too large
 */
export function checkLostWrites(history: History): Findings {
  const findings = new Findings();
  if (history.finals?.length) checkAllFinalReads(history, history.finals, findings);
  // A version counts the writes in the history only if all keys start out absent.
  if (initialValueOf(history) === null) checkVersions(history, findings);
  return findings;
}

/** Checks each final read against the writes to its key, and against the final reads of the other replicas. */
function checkAllFinalReads(history: History, finals: readonly FinalRead[], findings: Findings): void {
  // The writes to each key. `partition()` converts operations to steps, in which a key is an index into `keys`.
  const accessesByKey = new Map<string, KeyAccess[]>();
  for (const { keys, steps } of partition(history).groups) {
    for (const access of steps.flatMap(accessesOf).filter(writes))
      getOrCreate(accessesByKey, at(keys, access.key), () => []).push(access);
  }
  for (const [key, reads] of groupBy(finals, (read) => read.key)) {
    for (const read of reads) {
      checkFinalValue(history, accessesByKey.get(key) ?? [], read, findings);
      checkSum(history, accessesByKey.get(key) ?? [], read, findings);
    }
    const first = at(reads, 0);
    for (const other of reads) {
      // Values must be equal. Revisions are compared only if both reads report one.
      const { modRevision = first.modRevision } = other;
      if (first.value === other.value && (first.modRevision ?? modRevision) === modRevision) continue;
      const explanation = `in the end replica ${first.replica} holds ${describeFinalRead(first)} under ${formatValue(key)}, but replica ${other.replica} ${describeFinalRead(other)}`;
      findings.add('replicas-differ', key, [], explanation);
    }
  }
}

function describeFinalRead({ value, modRevision }: FinalRead): string {
  return formatValue(value) + (modRevision === undefined ? '' : ` (revision ${modRevision})`);
}

/** Reports the acknowledged writes that one final read shows to be lost, or a final value that nobody wrote. */
function checkFinalValue(
  history: History,
  keyWrites: readonly KeyAccess[],
  read: FinalRead,
  findings: Findings,
): void {
  const { replica, key, value, modRevision } = read;
  // A write is lost if its revision is above the key's final revision. The defaults skip missing revisions.
  let lost = keyWrites.filter(({ step }) => (step.revision ?? 0) > (modRevision ?? Infinity));
  if (lost.length === 0) {
    // Otherwise go by time: `possiblyLast` are the writes that may have been the last, and one of them must explain the
    // value.
    const latestStart = maxOf(keyWrites.filter(isKnown), ({ start }) => start);
    const possiblyLast = keyWrites.filter(({ end }) => end >= latestStart);
    if (
      possiblyLast.some(({ sets, appends }) =>
        appends === undefined ? sets === value : value?.endsWith(appends),
      )
    )
      return;
    lost = possiblyLast.filter(isKnown);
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

/** For a key that was only ever incremented, checks that its final value is a possible sum of the increments. */
function checkSum(
  history: History,
  keyWrites: readonly KeyAccess[],
  read: FinalRead,
  findings: Findings,
): void {
  const [initial, finalValue] = [integerOf(initialValueOf(history)), integerOf(read.value)];
  if (initial === undefined || finalValue === undefined || keyWrites.length === 0) return;
  if (keyWrites.some(({ adds }) => adds === undefined)) return;
  // Compute the range of possible sums. Each step adds one of its alternatives: the amount of any branch that it may
  // have taken, or 0 if its outcome is unknown.
  let [lowest, highest] = [initial, initial];
  for (const [step, accesses] of groupBy(keyWrites, (access) => access.step)) {
    const amounts = accesses.map(({ adds = 0 }) => BigInt(adds));
    if (!isKnown(step)) amounts.push(0n);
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
  const prefixDeletions = history.operations.flatMap((operation) => {
    return actionsOf(operation)
      .filter(mayChange)
      .flatMap(({ action }) => ('prefix' in action ? { prefix: action.prefix, operation } : []));
  });
  const byKey = writesByKey(history);
  // For each key: the sorted end times of its acknowledged writes, and the earliest start of an operation that may have
  // deleted it (Infinity if there is none).
  const timesByKey = new Map<string, { ends: number[]; firstDeletion: number }>();
  const timesOf = (key: string) => {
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
      ends: sortedBy(ends, Number),
      firstDeletion: minOf(deletions, ({ operation }) => operation.start),
    };
  };
  for (const { key, version = 0, index, start, end, name } of reads) {
    const { ends, firstDeletion } = getOrCreate(timesByKey, key, () => timesOf(key));
    const acknowledgedWrites = countWhile(ends, (writeEnd) => writeEnd < start);
    const mayBeDeleted = firstDeletion < Infinity && firstDeletion <= end;
    if (version >= acknowledgedWrites || findings.keys.has(key) || mayBeDeleted) continue;
    const explanation = `${name()}: version ${version} of ${formatValue(key)}, but ${acknowledgedWrites} writes of it were acknowledged before`;
    findings.add('lost-write', key, [index], explanation);
  }
}
