/**
 * Lets a drill (a fault-injection test) check that a watcher saw exactly the events in the cluster's history. Both
 * sequences are recorded as compact digests, and `firstDifference` finds where they diverge. No I/O.
 */
import type { WatchEvent } from '@kvd/client';
import { crc32 } from 'node:zlib';

/** An event from any source. */
export interface ObservedEvent {
  readonly type: 'put' | 'delete';
  readonly key: string;
  /** Empty for a deletion. */
  readonly value: string;
  readonly createRevision: number;
  readonly modRevision: number;
  readonly version: number;
}

/**
 * Events in the order of their arrival. It keeps only the revision and a hash of each, because there may be
 * millions.
 */
export class EventDigest {
  readonly revisions: number[] = [];
  readonly checksums: number[] = [];

  add({ type, key, value, createRevision, modRevision, version }: ObservedEvent): void {
    this.revisions.push(modRevision);
    // A checksum is enough to detect differences, since the input is not adversarial.
    this.checksums.push(crc32(`${type} ${createRevision} ${version} ${key.length} ${key}${value}`));
  }

  /** The revision of the last event, or 0. */
  get lastRevision(): number {
    return this.revisions.at(-1) ?? 0;
  }
}

/**
 * Describes the first difference between a watcher's events (`seen`) and `history`, up to `throughRevision`. Returns
 * null if there is none. `describe` formats the history's event at an index as human-readable text.
 */
export function firstDifference(
  seen: EventDigest,
  history: EventDigest,
  throughRevision: number,
  describe: (index: number) => string,
): string | null {
  for (let index = 0; ; index++) {
    const expected = upTo(history.revisions[index], throughRevision);
    const actual = upTo(seen.revisions[index], throughRevision);
    if (expected === undefined && actual === undefined) return null;
    const after = `after revision ${seen.revisions[index - 1] ?? 0}`;
    if (actual === undefined)
      return `${after} it saw nothing more; the history continues with ${describe(index)}, revision ${expected}`;
    if (expected === undefined || actual < expected)
      return `${after} it saw an event of revision ${actual}, which is a duplicate or is not in the history`;
    if (actual > expected)
      return `${after} it saw revision ${actual} and missed ${describe(index)}, revision ${expected}`;
    if (seen.checksums[index] !== history.checksums[index])
      return `at revision ${actual} it saw an event other than ${describe(index)}`;
  }
}

function upTo(revision: number | undefined, throughRevision: number): number | undefined {
  return revision !== undefined && revision <= throughRevision ? revision : undefined;
}

/** Converts an event of a watch or of the history. */
export function seen(event: WatchEvent): ObservedEvent {
  const { type, createRevision, modRevision, version } = event;
  return { type, key: event.keyText(), value: event.text(), createRevision, modRevision, version };
}
