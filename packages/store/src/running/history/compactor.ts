/**
 * Removes history from the disk, page by page: everything that a read at or above the compact revisions cannot
 * need. It goes through the revisions and removes the versions that each one superseded, and then the record
 * of the revision itself. A record that also describes a later revision stays whole.
 *
 * The keys of programs are compacted further than others (programs.ts in protocol). Where only their events go, the rest
 * of a record is written again. Each event keeps its place in its revision, since a reader may go on from there.
 */
import { type HistoryPosition, isOfPrograms, type Revision } from '@kvd/protocol';
import { keyBytes } from '../../bytes/bytes.js';
import { addSealed, subtractSealed } from '../../bytes/content-hash.js';
import { seal } from '../../bytes/sealed.js';
import type { StoreOp } from '../../database/ordered-store.js';
import { firstPairs, type Steps } from '../../steps.js';
import type { StateModel } from '../apply/model.js';
import { isStub, sizeOf } from '../state/kv-record.js';
import { type StateHead, stateKey, valueKey } from '../state/state-records.js';
import {
  decodeRevisions,
  encodePart,
  opened,
  recordBody,
  revisionKey,
  type RevisionPart,
  type StoredEvent,
} from './history-records.js';

/** Limits of a page: records of revisions that are read, and operations after which it ends. */
const PAGE_READS = 32;
const PAGE_RECORDS = 256;

interface CompactedPage {
  /** Empty if there is nothing to remove here. */
  readonly ops: StoreOp[];
  /** How far the history on the disk is compacted then. */
  readonly head: Pick<StateHead, 'kept' | 'programsFrom'>;
  /** False: there may be more to remove. */
  readonly isLast: boolean;
}

/** What a round removes: events of some keys, up to a revision. */
interface Round {
  readonly from: HistoryPosition;
  readonly through: Revision;
  readonly isGone: (key: string) => boolean;
}

/** The keys of programs are compacted up to this revision. */
export const programsThrough = (
  head: Pick<StateHead, 'compactRevision' | 'programsCompactRevision'>,
): Revision => Math.max(head.compactRevision, head.programsCompactRevision);

/**
 * Makes the next page. With `ofPrograms`, only of their keys: to be done when there is nothing else to remove.
 * `flush`: the number of the write. @throws StoreError damaged
 */
export function* compactPage(
  { store, spans, onDisk, compactedRevision }: StateModel,
  head: StateHead,
  flush: number,
  ofPrograms: boolean,
): Steps<CompactedPage> {
  const { generation, kept, programsFrom, compactRevision } = head;
  const begin = { revision: kept.compactedThrough, index: 0 };
  const { from, through, isGone }: Round = ofPrograms
    ? {
        from: programsFrom.revision > begin.revision ? programsFrom : begin,
        through: programsThrough(head),
        isGone: isOfPrograms,
      }
    : { from: begin, through: compactRevision, isGone: () => true };
  const pairs = yield* firstPairs(store, PAGE_READS, {
    gte: stateKey(generation, revisionKey(from.revision, from.index)),
    lt: stateKey(generation, revisionKey(through + 1)),
  });
  const ops: StoreOp[] = [];
  /** Deletions of values that are stored apart. */
  const values: StoreOp[] = [];
  const hash = kept.hash.clone();
  let { compactedThrough, records } = kept;
  let next = programsFrom;
  let isLast = pairs.length < PAGE_READS;
  const remove = (diskKey: Buffer, sealed: Buffer): void => {
    subtractSealed(hash, sealed);
    records -= 1;
    ops.push({ key: diskKey, value: null });
  };
  const removeVersion = ({ key, before }: StoredEvent, superseded: Revision): void => {
    if (before === 0) return;
    const found = spans.find(onDisk, key, before, superseded);
    remove(stateKey(generation, found.logical), found.sealed);
    if (!isStub(found.record)) return;
    const valueDiskKey = stateKey(generation, valueKey(keyBytes(key), before));
    values.push({ key: valueDiskKey, value: null, freed: sizeOf(found.record) });
  };
  for (const pair of pairs) {
    const [diskKey, sealed] = pair;
    const [logical, old] = opened(pair);
    const parts = decodeRevisions(logical, old);
    const { revision, index, more, events: last } = parts.at(-1) as RevisionPart;
    isLast ||= revision > through;
    if (revision > through) break;
    for (const part of parts)
      for (const event of part.events) if (isGone(event.key)) removeVersion(event, part.revision);
    if (!ofPrograms && revision === through) compactedRevision.keep(parts.at(-1) as RevisionPart);
    const rest = parts.flatMap((part) => without(part, isGone));
    if (rest.length === 0) remove(diskKey, sealed);
    else if (parts.some(({ events }) => events.some(({ key }) => isGone(key)))) {
      const body = recordBody(rest.length, Buffer.concat(rest.map((part) => Buffer.from(encodePart(part)))));
      const value = seal(logical, flush, body);
      subtractSealed(hash, sealed);
      addSealed(hash, value);
      ops.push({ key: diskKey, value });
    }
    if (ofPrograms)
      next = more ? { revision, index: index + last.length } : { revision: revision + 1, index: 0 };
    else compactedThrough = more ? revision - 1 : revision;
    if (ops.length < PAGE_RECORDS) continue;
    isLast = false;
    break;
  }
  return {
    ops: [...ops, ...values],
    head: { kept: { compactedThrough, records, hash }, programsFrom: next },
    isLast,
  };
}

/** What is left of a part: a part for each row of events that stay. */
function without(part: RevisionPart, isGone: (key: string) => boolean): RevisionPart[] {
  const rows: { readonly index: number; readonly events: StoredEvent[] }[] = [];
  for (const [i, event] of part.events.entries()) {
    if (isGone(event.key)) continue;
    const [index, row] = [part.index + i, rows.at(-1)];
    if (row !== undefined && row.index + row.events.length === index) row.events.push(event);
    else rows.push({ index, events: [event] });
  }
  return rows.map((row, i) => ({ ...part, ...row, more: part.more || i < rows.length - 1 }));
}
