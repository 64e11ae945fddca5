/** The JSON scanner agrees with the engine's built-in JSON, and has no nesting limit. */
import * as fc from 'fast-check';
import { test } from 'tap';
import {
  canonicalJson,
  jsonDepth,
  jsonMembers,
  JsonText,
  op,
  parseRecordJson,
  sortedJson,
} from '../src/index.js';
import { testSeed } from '../../../../test/support/random.js';

const seed = testSeed();
const nested = (levels: number): string => '['.repeat(levels) + ']'.repeat(levels);

const PIECES = [
  '{',
  '}',
  '[',
  ']',
  ',',
  ':',
  ' ',
  '\n',
  '\u00a0',
  '"',
  '\\',
  '-',
  '.',
  'e',
  '0',
  '1',
  '1e999',
  '-0',
  '"a":',
  '"7":',
  '"__proto__":',
  '"\\ud800"',
  '"\\u00e9"',
  '"\\x"',
  '"\t"',
  'true',
  'null',
  'nul',
];
const piece = fc.constantFrom(...PIECES);
/** Valid JSON with up to two fragments inserted or overwritten. */
const almostJson = fc
  .tuple(fc.json({ maxDepth: 5 }), fc.array(fc.tuple(fc.nat(), fc.nat(1), piece), { maxLength: 2 }))
  .map(([json, edits]) =>
    edits.reduce((text, [place, cut, inserted]) => {
      const at = place % (text.length + 1);
      return text.slice(0, at) + inserted + text.slice(at + cut);
    }, json),
  );
const texts = fc.oneof(
  almostJson,
  fc.array(piece).map((pieces) => pieces.join('')),
  almostJson.map((json) => `{"b":1,"2":${json},"__proto__":2,"1":[],"b":${json}}`),
);

function byEngine(text: string): string | null {
  try {
    return JSON.stringify(JSON.parse(text));
  } catch {
    return null;
  }
}

test(`the scanner accepts and serializes what the engine does (KVD_TEST_SEED=${seed})`, async (t) => {
  const agrees = fc.property(texts, (text) => {
    const expected = byEngine(text);
    if (canonicalJson(text) !== expected || (jsonDepth(text) === null) !== (expected === null)) return false;
    if ((parseRecordJson(text + ' '.repeat(200)) === undefined) !== (expected === null)) return false;
    const parsed = expected?.startsWith('{') ? Object.entries(JSON.parse(text) as object) : [];
    const members = jsonMembers(text);
    return (
      members.size === parsed.length &&
      parsed.every(([name, value]) => byEngine(members.get(name) ?? '') === JSON.stringify(value))
    );
  });
  await t.resolves(fc.assert(agrees, { seed, numRuns: 2_000 }));
});

test('sorting changes the order of members, but not that of items, nor a number', async (t) => {
  t.equal(
    sortedJson('{"b":[2,{"y":1,"x":1}],"a":12345678901234567891}'),
    '{"a":12345678901234567891,"b":[2,{"x":1,"y":1}]}',
  );
});

test('a record with 200,000 levels of nesting is parsed', async (t) => {
  const deep = '{"a":'.repeat(100_000) + nested(100_000) + '}'.repeat(100_000);
  const record = `{"deep":${deep},"marks":[1,[2]],"everyMs":5}`;
  t.equal(jsonDepth(record), 200_001);
  t.ok(canonicalJson(record) === record);
  t.ok(sortedJson(record) === `{"deep":${deep},"everyMs":5,"marks":[1,[2]]}`);
  t.ok(jsonMembers(record).get('deep') === deep);
  t.strictSame(parseRecordJson(record), { deep: { a: {} }, marks: [1, []], everyMs: 5 });
});

test('job data is limited to 1,000 levels of nesting, in whatever form it is passed', async (t) => {
  const refused = { code: 'KVD_BAD_REQUEST', message: 'data has more than 1000 levels of nesting' };
  for (const form of [(text: string): unknown => new JsonText(text), JSON.parse]) {
    t.equal(op.enqueue('q', form(nested(1_000))).data.length, 2_000);
    t.throws(() => op.enqueue('q', form(nested(1_001))), refused);
    t.throws(() => op.enqueue('q', { tree: form(nested(1_000)) }), refused);
  }
});
