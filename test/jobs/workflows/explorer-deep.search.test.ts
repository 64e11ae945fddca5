/** The explorer runs up to three interventions on small programs (docs/internals/WORKFLOWS.md, "The explorer"). */
import { DEEP_SCOPES } from './support/explorer/scopes.js';
import { searchAll } from './support/explorer/search.js';
import { testShards } from './support/explorer/shards.js';

for (const scope of DEEP_SCOPES)
  testShards(scope.name, (deployment, shard) => searchAll(deployment, scope, shard));
