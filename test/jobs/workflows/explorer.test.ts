/** Cancellation, retries and children keep the four rules in a small scope (docs/internals/WORKFLOWS.md, "The explorer"). */
import { SMALL_SCOPES, testScopes, testSearch } from './support/explorer/scopes.js';
import { searchAtRandom } from './support/explorer/search.js';

testScopes(SMALL_SCOPES);
testSearch('a canceled child of a canceled saga', (deployment) => searchAtRandom(deployment, 178, 1));
testSearch('a cancellation after a retry whose worker was lost', (deployment) =>
  searchAtRandom(deployment, 807, 1),
);
