/** Looks up when a revision was created. revision-at.ts answers the opposite question. */
import type { Revision } from '@kvd/store-protocol';
import type { Coroutine } from '@kvd/storage';
import type { StateModel } from '../apply/state-model.js';
import { RevisionPartReader } from './revision-parts.js';

/**
 * Returns the wall-clock time of the revision. If it has been compacted, returns that of the next revision that the
 * history still has, or null if there is none.
 */
export function* timeOfRevision(model: StateModel, revision: Revision): Coroutine<number | null> {
  let wallMs: number | null = null;
  yield* new RevisionPartReader(model, revision).read((part) => {
    if (part.revision < revision) return true;
    wallMs = part.note.wallMs;
    return false;
  });
  return wallMs;
}
