/** Finds who made some revisions, and when. */
import type { Revision, RevisionNote } from '@kvd/protocol';
import type { Done } from '@kvd/replica';
import type { StateModel } from '../apply/model.js';
import type { OrderedStore } from '../../database/ordered-store.js';
import type { TextRange } from '../state/key-range.js';
import { RevisionParts } from './revision-parts.js';

/** To read on over so many revisions is cheaper than to look for the next one. */
const NEAR = 256;

/** `revisions` ascend. They made keys of the range. Those that are compacted are not in the result. */
export function notesOf(
  store: OrderedStore,
  model: StateModel,
  range: TextRange,
  revisions: readonly Revision[],
  done: Done<ReadonlyMap<Revision, RevisionNote>>,
): void {
  const { generation, space } = model;
  const compactRevision = model.compactRevisionOf(range);
  const notes = new Map<Revision, RevisionNote>();
  const revisionAt = (at: number): Revision => revisions[at] ?? Number.POSITIVE_INFINITY;
  const next = (at: number): void => {
    if (at >= revisions.length) return done(null, notes);
    const first = revisionAt(at);
    let wanted = at;
    const parts = new RevisionParts(store, generation, space.history, { revision: first, index: 0 });
    parts.read(
      ({ revision, note }) => {
        while (revisionAt(wanted) < revision) wanted += 1;
        if (revisionAt(wanted) === revision) {
          notes.set(revision, note);
          wanted += 1;
        }
        return revisionAt(wanted) - Math.max(revision, first) < NEAR;
      },
      (error) => (error === null ? next(Math.max(wanted, at + 1)) : done(error, notes)),
    );
  };
  const kept = revisions.findIndex((revision) => revision > compactRevision);
  next(kept < 0 ? revisions.length : kept);
}
