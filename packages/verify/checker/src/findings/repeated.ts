/**
 * Detects mutations that were applied more than once, such as a retried put, in a history (the recorded operations of
 * clients on a key-value store). Revisions and versions are as in etcd. None of these can happen in a correct store:
 *
 * - a value that was written once has two revisions;
 * - the version of a key exceeds the number of writes started;
 * - a string that was appended once appears twice;
 * - the store's revision advanced by more than the number of mutations started, if the history contains all of them.
 *
 * Operations are identified by their index in the history. A read's `name()` describes the read for a message.
 */
import {
  type ObservedRead,
  observedReadsOf,
  makeSoleWriterLookup,
  type ObservedWrite,
  writesByKey,
} from './reads-and-writes.js';
import { Findings } from './finding.js';
import { hasChanged } from '../history/actions.js';
import { type ResponseFields, type History, initialValueOf, type Operation } from '../history/operation.js';
import { formatValue } from '../history/text.js';
import { nameOperation } from '../history/describe.js';
import { at, countWhile, distinct, groupBy, maxOf, getOrCreate, sortedBy } from '../lists.js';

/** Among the writes of a key, grouped by the text that they append: the group of puts and other overwrites. */
const NOT_AN_APPEND = '';

export function checkRepeated(history: History): Findings {
  const findings = new Findings();
  const reads = observedReadsOf(history);
  const writes = writesByKey(history);
  const report = (key: string | null, operations: number[], explanation: string) => {
    findings.add('applied-twice', key, sortedBy(distinct(operations), Number), explanation);
  };
  const tookEffectTwice = ({ key, index }: ObservedWrite, readers: number[], proof: string) => {
    report(key, [index, ...readers], `${nameOperation(history, index)} took effect twice: ${proof}`);
  };

  /** A value that was written once must have the same revision in every read. */
  function checkRevisionsOfValues(): void {
    const writerOf = makeSoleWriterLookup(history, writes);
    const firstReads = new Map<ObservedWrite, ObservedRead>();
    const reported = new Set<ObservedWrite>();
    for (const read of reads) {
      const { modRevision, index, name } = read;
      if (modRevision === undefined) continue;
      const writer = writerOf(read);
      if (writer === undefined || reported.has(writer)) continue;
      // The expected revision is the one in the write's response. If the response had none, the first read of the
      // value supplies it.
      const firstRead =
        writer.revision === undefined ? getOrCreate(firstReads, writer, () => read) : undefined;
      const expectedRevision = writer.revision ?? firstRead?.modRevision ?? modRevision;
      // A smaller revision is a different anomaly, not a duplicate. revisions.ts detects it.
      if (modRevision <= expectedRevision) continue;
      reported.add(writer);
      const revisionSource = firstRead === undefined ? 'its write returned' : `${firstRead.name()} found`;
      tookEffectTwice(
        writer,
        [firstRead?.index ?? index, index],
        `${revisionSource} revision ${expectedRevision}, ${name()} revision ${modRevision}`,
      );
    }
  }

  /** The version of a key counts the writes since its creation, so it cannot exceed the number of writes started. */
  function checkVersions(): void {
    const writeStartsByKey = new Map<string, number[]>();
    const writeStartsOf = (key: string) => {
      const puts = (writes.get(key) ?? []).filter(({ value }) => value !== null);
      return sortedBy(
        puts.map(({ operation }) => operation.start),
        Number,
      );
    };
    const reported = new Set<string>();
    for (const { key, version, index, end, name } of reads) {
      if (version === undefined) continue;
      const writesStarted = countWhile(
        getOrCreate(writeStartsByKey, key, () => writeStartsOf(key)),
        (start) => start <= end,
      );
      if (version <= writesStarted || reported.has(key)) continue;
      reported.add(key);
      report(
        key,
        [index],
        `${name()}: version ${version} of ${formatValue(key)}, but only ${writesStarted} writes of it had begun`,
      );
    }
  }

  /**
   * For a key that is only appended to or deleted, looks for a piece that was appended once but occurs twice in the
   * longest value read. For example, appends of "a;" and "b;" must not produce "a;b;a;". `keyReads` are the key's
   * reads.
   */
  function checkAppends(key: string, keyReads: readonly ObservedRead[]): void {
    // Deletions (`value` is null) and empty appends add no text, so they are left out of the groups (undefined).
    const writesByPiece = groupBy(writes.get(key) ?? [], ({ operation, value }) => {
      if (operation.op === 'append') return operation.value || undefined;
      return value === null ? undefined : NOT_AN_APPEND;
    });
    if (writesByPiece.has(NOT_AN_APPEND)) return;
    const separator = commonSeparatorOf([...writesByPiece.keys()]);
    if (separator === undefined) return;
    const longest = keyReads.reduce((a, b) => (b.value.length > a.value.length ? b : a));
    const seenPieces = new Set<string>();
    // The part after the last separator is empty or incomplete, so it is left out.
    for (const piece of longest.value.split(separator).slice(0, -1)) {
      const writers = writesByPiece.get(piece + separator);
      if (writers?.length === 1 && seenPieces.has(piece)) {
        tookEffectTwice(at(writers, 0), [longest.index], `${longest.name()} has it more than once`);
      }
      seenPieces.add(piece);
    }
  }

  /**
   * The store's revision cannot have advanced from `baseRevision`, its revision at the start, by more than the number
   * of mutations that changed something or may have.
   */
  function checkRevisionCount(baseRevision: number): void {
    const mutations: (Operation & ResponseFields)[] = history.operations.filter(
      ({ op }) => op !== 'get' && op !== 'scan',
    );
    const mutationCount = mutations.filter((each) => each.outcome === 'unknown' || hasChanged(each)).length;
    const highestRevision = Math.max(
      maxOf(mutations, ({ revision = 0 }) => revision),
      maxOf(reads, ({ modRevision = 0 }) => modRevision),
    );
    if (highestRevision - baseRevision <= mutationCount) return;
    report(
      null,
      [],
      `revisions ${baseRevision + 1} to ${highestRevision} are ${highestRevision - baseRevision} mutations, but only ${mutationCount} can have created a revision`,
    );
  }

  checkRevisionsOfValues();
  const doKeysStartAbsent = initialValueOf(history) === null;
  if (doKeysStartAbsent) checkVersions();
  const doKeysStartAbsentOrEmpty = !history.initial;
  if (doKeysStartAbsentOrEmpty)
    for (const [key, keyReads] of groupBy(reads, ({ key }) => key)) checkAppends(key, keyReads);
  // `baseRevision` is set only if the history contains every mutation since that revision.
  if (history.baseRevision !== undefined) checkRevisionCount(history.baseRevision);
  return findings;
}

/**
 * Returns the character that ends every piece and occurs nowhere else in them, such as ";" for "a;" and "b;". Returns
 * undefined if there is none, in which case a value cannot be split back into its pieces.
 */
function commonSeparatorOf(pieces: readonly string[]): string | undefined {
  const separator = pieces[0]?.at(-1);
  if (separator === undefined) return undefined;
  return pieces.every((piece) => piece.indexOf(separator) === piece.length - 1) ? separator : undefined;
}
