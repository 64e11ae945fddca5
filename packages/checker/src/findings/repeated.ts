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
      const first = writer.revision === undefined ? getOrCreate(firstReads, writer, () => read) : undefined;
      const revision = writer.revision ?? first?.modRevision ?? modRevision;
      // A smaller revision is a different anomaly, not a duplicate. revisions.ts detects it.
      if (modRevision <= revision) continue;
      reported.add(writer);
      const from = first === undefined ? 'its write returned' : `${first.name()} found`;
      tookEffectTwice(
        writer,
        [first?.index ?? index, index],
        `${from} revision ${revision}, ${name()} revision ${modRevision}`,
      );
    }
  }

  /** The version of a key counts the writes since its creation, so it cannot exceed the number of writes started. */
  function checkVersions(): void {
    const starts = new Map<string, number[]>();
    const startsOf = (key: string) => {
      const puts = (writes.get(key) ?? []).filter(({ value }) => value !== null);
      return sortedBy(
        puts.map(({ operation }) => operation.start),
        Number,
      );
    };
    const reported = new Set<string>();
    for (const { key, version, index, end, name } of reads) {
      if (version === undefined) continue;
      const started = countWhile(
        getOrCreate(starts, key, () => startsOf(key)),
        (start) => start <= end,
      );
      if (version <= started || reported.has(key)) continue;
      reported.add(key);
      report(
        key,
        [index],
        `${name()}: version ${version} of ${formatValue(key)}, but only ${started} writes of it had begun`,
      );
    }
  }

  /**
   * For a key that is only appended to or deleted, looks for a piece that was appended once but occurs twice in the
   * longest value read. For example, appends of "a;" and "b;" must not produce "a;b;a;". `ofKey` are the key's reads.
   */
  function checkAppends(key: string, ofKey: readonly ObservedRead[]): void {
    // Group the writes by the text appended. Deletions and empty appends are dropped (undefined). Any other kind of
    // write is grouped under '', which disables the check below.
    const pieces = groupBy(writes.get(key) ?? [], ({ operation, value }) => {
      if (operation.op === 'append') return operation.value || undefined;
      return value === null ? undefined : '';
    });
    // The value can be split into pieces only if they all end with the same separator, which occurs nowhere else in
    // them.
    const texts = [...pieces.keys()];
    const end = texts[0]?.at(-1);
    if (end === undefined || texts.some((text) => text === '' || text.indexOf(end) !== text.length - 1))
      return;
    const longest = ofKey.reduce((a, b) => (b.value.length > a.value.length ? b : a));
    const found = new Set<string>();
    // The part after the last separator is empty or incomplete, so it is left out.
    for (const record of longest.value.split(end).slice(0, -1)) {
      const writers = pieces.get(record + end);
      if (writers?.length === 1 && found.has(record)) {
        tookEffectTwice(at(writers, 0), [longest.index], `${longest.name()} has it more than once`);
      }
      found.add(record);
    }
  }

  /**
   * The store's revision cannot have advanced from `base`, its revision at the start, by more than the number of
   * mutations that changed something or may have.
   */
  function checkCount(base: number): void {
    const mutations: (Operation & ResponseFields)[] = history.operations.filter(
      ({ op }) => op !== 'get' && op !== 'scan',
    );
    const mutationCount = mutations.filter((each) => each.outcome === 'unknown' || hasChanged(each)).length;
    const highest = Math.max(
      maxOf(mutations, ({ revision = 0 }) => revision),
      maxOf(reads, ({ modRevision = 0 }) => modRevision),
    );
    if (highest - base <= mutationCount) return;
    report(
      null,
      [],
      `revisions ${base + 1} to ${highest} are ${highest - base} mutations, but only ${mutationCount} can have created a revision`,
    );
  }

  checkRevisionsOfValues();
  // The version check needs keys that start out absent, and the append check keys that start out absent or empty.
  // `baseRevision` is set only if the history contains every mutation since that revision.
  if (initialValueOf(history) === null) checkVersions();
  if (!history.initial) for (const [key, ofKey] of groupBy(reads, ({ key }) => key)) checkAppends(key, ofKey);
  if (history.baseRevision !== undefined) checkCount(history.baseRevision);
  return findings;
}
