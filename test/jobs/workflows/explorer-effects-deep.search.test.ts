/** The scopes of explorer-effects.test.ts, with one more failure or another order. */
import { EFFECT_SCOPES, searchEffects } from './support/explorer/effects/effect-scopes.js';
import { testShards } from './support/explorer/shards.js';

for (const scope of EFFECT_SCOPES)
  testShards(
    scope.name,
    (deployment, shard) => searchEffects(deployment, scope, { failure: 1, order: 1, total: 1 }, shard),
    true,
  );
