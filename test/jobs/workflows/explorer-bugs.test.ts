/** The explorer's small scope finds a planted bug for each of its rules (docs/internals/WORKFLOWS.md, "The explorer"). */
import t from 'tap';
import { EXPLORER_BUGS } from './support/explorer/bugs.js';
import { Deployment } from './support/explorer/deployment.js';
import { SMALL_SCOPES } from './support/explorer/scopes.js';
import { type Finding, searchAll } from './support/explorer/search.js';

async function firstFinding(deployment: Deployment, name = ''): Promise<Finding | undefined> {
  for (const scope of SMALL_SCOPES.filter((each) => each.name.startsWith(name)))
    for await (const finding of searchAll(deployment, scope)) if (finding !== undefined) return finding;
  return undefined;
}

for (const { name, rule, scope, plant } of EXPLORER_BUGS)
  t.test(`finds the planted bug against rule ${rule}: ${name}`, async (t) => {
    const deployment = new Deployment(false);
    t.teardown(plant());
    t.teardown(() => deployment.close());
    const finding = await firstFinding(deployment, scope);
    t.equal(finding?.violation.rule, rule, `${finding?.program}: ${finding?.violation.message}`);
  });
