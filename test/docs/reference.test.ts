/**
 * Checks the reference pages against the source. OPTIONS.md, COMMANDS.md and METRICS.md are generated from it:
 * `npm run docs:reference` runs this file with KVD_UPDATE_REFERENCE=1, which rewrites them. LOG-EVENTS.md is written by
 * hand.
 */
import { readFileSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { fileURLToPath } from 'node:url';
import { test } from 'tap';
import { commandsReference } from './support/reference/commands.js';
import { declaredEvents, documentedEvents, loggedEvents } from './support/reference/log-events.js';
import { type Reference, regenerate } from './support/reference/markdown.js';
import { metricsReference } from './support/reference/metrics.js';
import { optionsReference } from './support/reference/options.js';

const root = fileURLToPath(new URL('../..', import.meta.url));
const GENERATED_PAGES: Readonly<Record<string, () => Reference>> = {
  'docs/reference/OPTIONS.md': optionsReference,
  'docs/reference/COMMANDS.md': commandsReference,
  'docs/reference/METRICS.md': metricsReference,
};

for (const [page, reference] of Object.entries(GENERATED_PAGES)) {
  test(`${page} matches the source`, async (t) => {
    const file = path.join(root, page);
    const expected = regenerate(readFileSync(file, 'utf8'), reference());
    if (process.env.KVD_UPDATE_REFERENCE === '1') writeFileSync(file, expected);
    const actualLines = readFileSync(file, 'utf8').split('\n');
    const index = expected.split('\n').findIndex((line, at) => line !== actualLines[at]);
    t.equal(index, -1, `run \`npm run docs:reference\` to update ${page}:${index + 1} from the source`);
  });
}

test('a generated page must place every entry, and name no other', async (t) => {
  const reference: Reference = {
    entries: new Map([
      ['tls', 'A'],
      ['tls-ca', 'B'],
    ]),
    join: (entries) => entries.join(' '),
  };
  const pageWith = (patterns: string, content: string): string =>
    `<!-- generated: ${patterns} -->\n\n${content}\n\n<!-- end of generated -->\n`;
  t.equal(regenerate(pageWith('tls-ca tls*', 'outdated'), reference), pageWith('tls-ca tls*', 'B A'));
  t.throws(() => regenerate(pageWith('tls', ''), reference), /add tls-ca to/);
  t.throws(() => regenerate(pageWith('tls* peers', ''), reference), /"peers" matches nothing/);
});

test('docs/reference/LOG-EVENTS.md matches the source', async (t) => {
  const declared = declaredEvents(root);
  const logged = loggedEvents(root);
  const documented = documentedEvents(readFileSync(path.join(root, 'docs/reference/LOG-EVENTS.md'), 'utf8'));
  const expectNone = (items: readonly string[], advice: string): void => {
    if (items.length > 0) t.fail(`${advice}: ${items.join(', ')}`);
  };
  expectNone(without(logged.keys(), declared), 'add to the type LogEvent');
  expectNone(without(declared, logged.keys()), 'never logged, so remove from the type LogEvent');
  expectNone(without(declared, documented.keys()), 'add a row to docs/reference/LOG-EVENTS.md for');
  expectNone(without(documented.keys(), declared), 'remove from docs/reference/LOG-EVENTS.md');

  for (const [name, { levels, fields, hasOtherFields }] of logged) {
    const row = documented.get(name);
    if (row === undefined) continue;
    const where = `the row of ${name} in docs/reference/LOG-EVENTS.md`;
    expectNone(without(levels, row.levels), `add levels to ${where}`);
    // Without a level in the call, a wrapper supplies it.
    if (levels.size > 0) expectNone(without(row.levels, levels), `remove levels from ${where}`);
    expectNone(without(fields, row.fields), `add fields to ${where}`);
    if (!hasOtherFields) expectNone(without(row.fields, fields), `remove fields from ${where}`);
  }
  t.ok(logged.size > 0);
});

function without(items: Iterable<string>, others: Iterable<string>): string[] {
  const excluded = new Set(others);
  return [...items].filter((item) => !excluded.has(item));
}
