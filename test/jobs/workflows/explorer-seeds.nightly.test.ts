/** The explorer samples programs and schedules beyond its scopes. KVD_TEST_SEED sets the first seed, and KVD_TEST_RUNS their number. */
import { testRuns, testSeed } from '../../support/random.js';
import { testSearch } from './support/explorer/scopes.js';
import { searchAtRandom } from './support/explorer/search.js';

const firstSeed = testSeed();
const seeds = testRuns(3_000);
for (const replays of [false, true]) {
  const first = firstSeed + (replays && seeds > 1 ? seeds : 0);
  const name = `${seeds} random schedules from seed ${first}, ${replays ? 'without' : 'with'} cached handlers`;
  testSearch(name, (deployment) => searchAtRandom(deployment, first, seeds), replays);
}
