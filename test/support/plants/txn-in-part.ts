/**
 * Planted bug: every tenth revision, if it is a transaction with two changes, applies only the first, as a crash
 * between two separate writes would.
 */
import { KeySpace } from '@kvd/state';
import { wrap } from '../../../packages/verify/sim/src/bugs/patch.js';

const EVERY = 10;

wrap(KeySpace.prototype, 'commit', (commit, space) => (changes, note) => {
  const isPartial = changes.length === 2 && (space.revision + 1) % EVERY === 0;
  return commit(isPartial ? changes.slice(0, 1) : changes, note);
});
