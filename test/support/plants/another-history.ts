/**
 * Planted bug: the history, and so every watcher, shows a delete where the state has a put. Affects every twentieth
 * revision, if it puts a key that clients share.
 */
import { KeySpace } from '@kvd/state';
import { wrap } from '../../../packages/verify/sim/src/bugs/patch.js';

wrap(KeySpace.prototype, 'commit', (commit, space) => (changes, note) => {
  const [first] = changes;
  const isAffected = (space.revision + 1) % 20 === 0 && changes.length === 1;
  if (!isAffected || !first?.key.startsWith('drill/') || first.after === null) return commit(changes, note);
  space.revision += 1;
  const event = { ...space['applyChange'](first), kind: 'delete' } as const;
  space.history.active.revisions.add({ revision: space.revision, note, events: [event] });
  if (space['watched']) space['queueEvents']([{ ...first, after: null }], note);
  return space.revision;
});
