/** A workflow never hides an effect that it has not undone (docs/internals/WORKFLOWS.md, "The explorer"). */
import { EFFECT_SCOPES, searchEffects } from './support/explorer/effects/effect-scopes.js';
import { testSearch } from './support/explorer/scopes.js';

for (const scope of EFFECT_SCOPES) testSearch(scope.name, (deployment) => searchEffects(deployment, scope));

// An eviction begins the compensations that wait, and their calls must not resume the job.
for (const scope of EFFECT_SCOPES.filter(({ name }) => name === 'a compensation that waits for a child'))
  testSearch(
    `${scope.name}, without cached handlers`,
    (deployment) => searchEffects(deployment, scope),
    true,
  );
