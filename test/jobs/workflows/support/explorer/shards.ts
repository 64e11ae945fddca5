/** Searches a part of a large scope. The seed alone selects the part, so a time budget decides only how many parts are searched. */
import { testSeeds } from '../../../../support/random.js';
import type { Deployment } from './deployment.js';
import { testSearch } from './scopes.js';
import type { Search, Shard } from './search.js';

/** A power of two, so that as many consecutive runs of `npm run test:search` have every shard. */
const COUNT = 8;

/** KVD_TEST_RUNS=8 searches the whole scope. */
export function testShards(
  name: string,
  search: (deployment: Deployment, shard: Shard) => Search,
  replays = false,
): void {
  for (const seed of testSeeds(1)) {
    const shard = { index: seed % COUNT, count: COUNT };
    testSearch(`${name}, shard ${shard.index}`, (deployment) => search(deployment, shard), replays);
  }
}
