/** The explorer samples programs and schedules beyond its scopes. KVD_TEST_SEED sets the first seed, and KVD_TEST_RUNS their number. */
import { testRuns, testSeed } from '../../support/random.js';
import { testSearch } from './support/explorer/scopes.js';
import { searchAtRandom } from './support/explorer/search.js';

const firstSeed = testSeed();
const seeds = testRuns(1_500);
for (const replays of [false, true]) {
  const name = `${seeds} random schedules from seed ${firstSeed}, ${replays ? 'without' : 'with'} cached handlers`;
  testSearch(name, (deployment) => searchAtRandom(deployment, firstSeed, seeds), replays);
}
