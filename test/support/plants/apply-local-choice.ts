/**
 * Planted bug: replica 2 adds a key of its own to the tenth revision, like a replica whose apply depends on more than
 * the state and the batch (S6, S12). Nobody else writes that key, so no later put hides the difference before the
 * states are compared.
 */
import { KeySpace } from '@kvd/state';
import { wrap } from '../../../packages/verify/sim/src/bugs/patch.js';

const REVISION = 10;
const EXTRA_KEY = 'as replica 2 sees it';
const isReplica2 = process.argv[process.argv.indexOf('--id') + 1] === '2';

wrap(KeySpace.prototype, 'commit', (commit, space) => (changes, note) => {
  if (!isReplica2 || space.revision + 1 !== REVISION) return commit(changes, note);
  const bytes = Buffer.from(EXTRA_KEY);
  const extra = { key: EXTRA_KEY, before: null, after: space.recordOfPut(bytes, bytes, null, 0) };
  return commit([...changes, extra], note);
});
