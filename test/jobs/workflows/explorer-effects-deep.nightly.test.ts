/** The scopes of explorer-effects.test.ts, with one more failure or another order. */
import { EFFECT_SCOPES, searchEffects } from './support/explorer/effects/effect-scopes.js';
import { testSearch } from './support/explorer/scopes.js';

for (const scope of EFFECT_SCOPES)
  testSearch(
    scope.name,
    (deployment) => searchEffects(deployment, scope, { failure: 1, order: 1, total: 1 }),
    true,
  );
