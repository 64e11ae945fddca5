/** The explorer runs every program of two calls, and some of three and four (docs/internals/WORKFLOWS.md, "The explorer"). */
import { WIDE_SCOPES } from './support/explorer/scopes.js';
import { searchAll } from './support/explorer/search.js';
import { testShards } from './support/explorer/shards.js';

for (const scope of WIDE_SCOPES)
  testShards(scope.name, (deployment, shard) => searchAll(deployment, scope, shard));
