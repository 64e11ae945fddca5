/** Finds the time and author of journal entries that were written without capability `journal-metadata`, in the history. */
import type { Revision, RevisionNote } from '@kvd/store-protocol';
import type { Coroutine } from '@kvd/storage';
import type { StateModel } from '../apply/state-model.js';
import { RevisionPartReader } from '../history/revision-parts.js';

/** Scanning across this many revisions is cheaper than seeking to the next one. */
const SEEK_THRESHOLD_REVISIONS = 256;

/**
 * Finds the author and time of these revisions, which must be in ascending order. One sequential read of the history
 * serves revisions that are close together: for 10, 12 and 5000, one read finds 10 and 12, and a second starts at 5000.
 */
export function* notesOf(
  model: StateModel,
  revisions: readonly Revision[],
): Coroutine<ReadonlyMap<Revision, RevisionNote>> {
  const notes = new Map<Revision, RevisionNote>();
  // The index in `revisions` of the next one to find.
  let nextIndex = 0;
  const nextWantedRevision = (): Revision => revisions[nextIndex] ?? Number.POSITIVE_INFINITY;
  for (const [i, startRevision] of revisions.entries()) {
    // An earlier read has already passed this revision.
    if (i < nextIndex) continue;
    nextIndex = i;
    yield* new RevisionPartReader(model, startRevision).read(({ revision, note }) => {
      while (nextWantedRevision() < revision) nextIndex += 1;
      if (nextWantedRevision() === revision) {
        notes.set(revision, note);
        nextIndex += 1;
      }
      // Keep reading only if the next wanted revision is near.
      return nextWantedRevision() - Math.max(revision, startRevision) < SEEK_THRESHOLD_REVISIONS;
    });
  }
  return notes;
}
