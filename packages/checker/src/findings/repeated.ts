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
      // The expected revision is the one in the write's response. If there is none, the first read of the value
      // supplies it.
      const firstRead =
        writer.revision === undefined ? getOrCreate(firstReads, writer, () => read) : undefined;
      const revision = writer.revision ?? firstRead?.modRevision ?? modRevision;
      // A smaller revision is a different anomaly, not a duplicate. revisions.ts detects it.
      if (modRevision <= revision) continue;
      reported.add(writer);
      const revisionSource = firstRead === undefined ? 'its write returned' : `${firstRead.name()} found`;
      tookEffectTwice(
        writer,
        [firstRead?.index ?? index, index],
        `${revisionSource} revision ${revision}, ${name()} revision ${modRevision}`,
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
    // Group the writes by the text appended. Deletions and empty appends are dropped (undefined). Any other kind of
    // write is grouped under '', which disables the check below.
    const writesByPiece = groupBy(writes.get(key) ?? [], ({ operation, value }) => {
      if (operation.op === 'append') return operation.value || undefined;
      return value === null ? undefined : '';
    });
    // The value can be split into pieces only if they all end with the same separator, which occurs nowhere else in
    // them.
    const texts = [...writesByPiece.keys()];
    const separator = texts[0]?.at(-1);
    if (
      separator === undefined ||
      texts.some((text) => text === '' || text.indexOf(separator) !== text.length - 1)
    )
      return;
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
  // The version check needs keys that start out absent, and the append check keys that start out absent or empty.
  // `baseRevision` is set only if the history contains every mutation since that revision.
  if (initialValueOf(history) === null) checkVersions();
  if (!history.initial)
    for (const [key, keyReads] of groupBy(reads, ({ key }) => key)) checkAppends(key, keyReads);
  if (history.baseRevision !== undefined) checkRevisionCount(history.baseRevision);
  return findings;
}
