/**
 * Checks that the generated pages of the reference match the source. `npm run docs:reference` runs this file with
 * KVD_UPDATE_REFERENCE=1, which rewrites them.
 */
import { readFileSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { fileURLToPath } from 'node:url';
import { test } from 'tap';
import * as limits from '../../packages/common/store-protocol/src/limits.js';
import { alertsReference } from './support/reference/alerts.js';
import { commandsReference } from './support/reference/commands.js';
import { errorsReference } from './support/reference/errors.js';
import { httpReference } from './support/reference/http.js';
import { limitsReference } from './support/reference/limits.js';
import { declaredEvents, logEventsReference, loggedEvents } from './support/reference/log-events.js';
import { markdownOf, type Reference, regenerate } from './support/reference/markdown.js';
import { metricsReference } from './support/reference/metrics.js';
import { optionsReference } from './support/reference/options.js';
import { constantOf, docstringsOf } from './support/reference/source.js';

const root = fileURLToPath(new URL('../..', import.meta.url));
const GENERATED_PAGES: Readonly<Record<string, () => Reference>> = {
  'docs/reference/OPTIONS.md': optionsReference,
  'docs/reference/COMMANDS.md': commandsReference,
  'docs/reference/METRICS.md': metricsReference,
  'docs/reference/HTTP.md': httpReference,
  'docs/reference/ERRORS.md': errorsReference,
  'docs/reference/LIMITS.md': limitsReference,
  'docs/reference/LOG-EVENTS.md': logEventsReference,
  'docs/reference/ALERTS.md': alertsReference,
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

test('a citation of the manual becomes a link from docs/reference', async (t) => {
  t.equal(markdownOf('docs/guide/JOB-FAILURES.md'), '[docs/guide/JOB-FAILURES.md](../guide/JOB-FAILURES.md)');
  t.equal(markdownOf('docs/reference/HTTP.md, "Job queues"'), '[Job queues](HTTP.md#job-queues)');
});

test('a constant that is read from the source has the value that the program uses', async (t) => {
  for (const [name, value] of Object.entries(limits))
    if (typeof value === 'number')
      t.equal(constantOf('common/store-protocol/src/limits.ts', name), value, name);
  t.throws(() => constantOf('common/store-protocol/src/limits.ts', 'ABSENT'), /does not declare ABSENT/);
  t.throws(() => constantOf('common/store-protocol/src/limits.ts', 'MEMORY_SETTINGS'), /cannot evaluate/);
});

test('a member without a docstring is an error', async (t) => {
  t.throws(
    () => docstringsOf('common/store-protocol/src/limits.ts', 'MEMORY_SETTINGS'),
    /add a docstring to/,
  );
});

test('the declared log events match the calls that log them', async (t) => {
  const declared = declaredEvents();
  const logged = loggedEvents();
  const expectNone = (items: readonly string[], advice: string): void => {
    if (items.length > 0) t.fail(`${advice}: ${items.join(', ')}`);
  };
  expectNone(without(logged.keys(), declared.keys()), 'add to the type LogEvent');
  expectNone(without(declared.keys(), logged.keys()), 'never logged, so remove from the type LogEvent');

  for (const [name, { levels, fields, hasOtherFields }] of logged) {
    const docstring = declared.get(name);
    if (docstring === undefined) continue;
    const where = `the docstring of ${name} in the type LogEvent`;
    expectNone(without(levels, docstring.levels), `add levels to ${where}`);
    // Without a level in the call, a wrapper supplies it.
    if (levels.size > 0) expectNone(without(docstring.levels, levels), `remove levels from ${where}`);
    expectNone(without(fields, docstring.fields), `add fields to ${where}`);
    if (!hasOtherFields) expectNone(without(docstring.fields, fields), `remove fields from ${where}`);
  }
  t.ok(logged.size > 0);
});

function without(items: Iterable<string>, others: Iterable<string>): string[] {
  const excluded = new Set(others);
  return [...items].filter((item) => !excluded.has(item));
}
