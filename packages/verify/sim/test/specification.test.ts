/** What can be checked about the specification without Java. */
import { readdirSync, readFileSync } from 'node:fs';
import path from 'node:path';
import { test } from 'tap';
import { simulate } from '../src/run/world.js';
import { planOf } from '../src/scenarios/index.js';
import { COUNTEREXAMPLES } from '../src/spec/model-checks.js';
import { recordRun } from '../src/spec/record-run.js';
import { SPEC_DIRECTORY } from '../src/spec/tlc.js';

const specification = readdirSync(SPEC_DIRECTORY)
  .filter((name) => name.endsWith('.tla') && name !== 'Trace.tla')
  .map((name) => readFileSync(path.join(SPEC_DIRECTORY, name), 'utf8'))
  .join('\n');

test('every rule of the specification has a counterexample, and a row in PROTOCOL.md', (t) => {
  const rules = new Set(
    [...specification.matchAll(/(?:\(|-> )"([SWME]\d+[\w-]*)"/g)].map(([, rule]) => rule),
  );
  t.strictSame(COUNTEREXAMPLES.map(([rule]) => rule).sort(), [...rules].sort());
  const page = readFileSync(path.join(SPEC_DIRECTORY, '../docs/internals/PROTOCOL.md'), 'utf8');
  const rows = [...page.matchAll(/^\| `([SWME]\d[\w-]*)` \| `(\w+)` \|.*\| `([\w-]+)` \|$/gm)];
  t.strictSame(
    rows.map(([, rule, , scope]) => [rule, scope]),
    COUNTEREXAMPLES.map(([rule, scope]) => [rule, scope]),
  );
  for (const [, , action = ''] of rows)
    t.match(specification, new RegExp(`^${action}\\(.*\\) ==`, 'm'), action);
  t.end();
});

test('recording a run does not change it', async (t) => {
  const plan = planOf(1, 3, 'witness-and-snapshots');
  const [{ outcome }, plain] = [await recordRun(plan), await simulate(plan)];
  t.strictSame([outcome.digest, outcome.events], [plain.digest, plain.events]);
});
