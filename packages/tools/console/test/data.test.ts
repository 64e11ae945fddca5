/** Tests how keys and values with arbitrary bytes are displayed and sent. */
import { test } from 'tap';
import {
  bytesField,
  readBytesField,
  bytesOf,
  percentEncode,
  escapeForDisplay,
  textOf,
} from '../src/api/bytes.js';
import { occupancyOf, capacityOf } from '../src/coordination/holders.js';
import { toEditable, jsonSyntaxError } from '../src/data/editable-text.js';
import { tokenizeJson } from '../src/data/json-text.js';
import {
  folderOf,
  isInSpan,
  type KeyRange,
  singleKeyOf,
  describeRange,
  spanOf,
  spansWithin,
} from '../src/state/key-range.js';

test('keys keep all their bytes through every encoding', async (t) => {
  for (const key of ['a/ä€𝄞', '', '\0', '<b>', '\ufeffa']) {
    const bytes = bytesOf(key);
    t.equal(textOf(bytes), key);
    t.equal(readBytesField(bytesField('key', bytes), 'key'), bytes);
  }
  const binary = '\x00\xff/\x80';
  t.same(bytesField('key', binary), { keyBase64: btoa(binary) });
  t.equal(readBytesField({ keyBase64: btoa(binary) }, 'key'), binary);
  t.equal(percentEncode(binary), '%00%FF/%80');
});

test('invisible characters are escaped, so that no key looks like another', async (t) => {
  t.equal(escapeForDisplay(bytesOf('a\nb')), String.raw`a\x0ab`);
  t.equal(escapeForDisplay(bytesOf('a\u202eb')), String.raw`a\u{202e}b`, 'it would turn the text around');
  t.equal(escapeForDisplay('\xff\x00a'), String.raw`\xff\x00a`);
  t.equal(escapeForDisplay(bytesOf('<b>ä</b>')), '<b>ä</b>');
});

test('JSON is pretty-printed without changing a digit', async (t) => {
  const text = '{"a":12345678901234567890,"a":[1.50,{}, "x\\"{,"],"e":[]}';
  const laidOut = tokenizeJson(text)
    ?.map((token) => token.text)
    .join('');
  t.equal(
    laidOut,
    '{\n  "a": 12345678901234567890,\n  "a": [\n    1.50,\n    {},\n    "x\\"{,"\n  ],\n  "e": []\n}',
  );
  for (const other of ['12', '"a"', '{"a":', 'text', '']) t.equal(tokenizeJson(other), null);
});

test('JSON is pretty-printed for editing and saved in its original format', async (t) => {
  const stored = '{"a":1.50,"b":[]}\n';
  const { text, toStored } = toEditable(stored);
  t.equal(text, '{\n  "a": 1.50,\n  "b": []\n}');
  t.equal(toStored(text), stored, 'what nobody changed stays as it is');
  t.equal(toStored('{ "a": 2,\n "b": [ "x y" ] }'), '{"a":2,"b":["x y"]}\n', 'in one line again');
  t.equal(toStored('{ "a": '), '{ "a": \n');
  t.match(jsonSyntaxError(stored, '{ "a": '), /JSON/);
  t.equal(jsonSyntaxError(stored, '[1]'), '');
  const own = '{\n\t"a": 1\n}';
  t.equal(toEditable(own).text, own, 'somebody has laid it out already');
  t.equal(jsonSyntaxError('text', 'other'), '');
  const windows = toEditable('a=1\r\nb=2\r\n');
  t.equal(windows.text, 'a=1\nb=2\n');
  t.equal(windows.toStored('a=1\nb=3\n'), 'a=1\r\nb=3\r\n', 'lines end as before');
});

test('an edit changes no byte that the user has not changed', async (t) => {
  const cases: [stored: string, edit: (text: string) => string, expected: string][] = [
    ['a\r\nb\nc\rd', (text) => `${text}x`, 'a\r\nb\nc\rdx'],
    ['a\r\nb\nc\r\nd\n', (text) => text.replace('b\n', ''), 'a\r\nc\r\nd\n'],
    ['a\r\nb\nc\r\nd\n', (text) => `A${text.replace('d', 'D')}`, 'Aa\r\nb\nc\r\nD\n'],
    ['a\nb\r\nc\n', (text) => text.replace('b', 'b\nnew'), 'a\nb\r\nnew\r\nc\n'],
    ['a\nb\r\nc', (text) => text.replace('\n', ''), 'ab\r\nc'],
    ['a\r\nb', (text) => `${text}\nc`, 'a\r\nb\r\nc'],
    ['{"a": 1, "b": [1, 2]}', (text) => text.replace('2', '3'), '{"a": 1, "b": [1, 3]}'],
    ['{"a": 1, "b": [1, 2]}', (text) => text.replace('2', '2,3'), '{"a": 1, "b": [1, 2, 3]}'],
    [' { "a" :1,\t"b":[ ] }\r\n', (text) => text.replace('1', '"x y"'), ' { "a" :"x y",\t"b":[ ] }\r\n'],
    ['[1,  2,3,   4]', (text) => text.replace('1', '0').replace('4', '5'), '[0,  2,3,   5]'],
    ['{"a": 1}', (text) => text.replace('1', '1,"b":2'), '{"a": 1, "b": 2}'],
    ['{"a": 1, "b": [1, 2]}', (text) => `${text}x`, '{"a": 1, "b": [1, 2]}x'],
    ['{"a": 1, "b": [1, 2]}', (text) => text.replace('2', 'two'), '{"a": 1, "b": [1, two]}'],
    ['{"a": 1}', () => 'no  JSON', 'no  JSON'],
  ];
  for (const [stored, edit, expected] of cases) {
    const { text, toStored } = toEditable(stored);
    t.equal(toStored(text), stored);
    t.equal(toStored(edit(text)), expected);
  }
  const lines = Array.from({ length: 5_000 }, (_, i) => `${i}${i % 3 === 0 ? '\r\n' : '\n'}`).join('');
  const many = toEditable(lines);
  t.equal(many.toStored(many.text.replaceAll(/\d+/g, '$&!')), lines.replaceAll(/\d+/g, '$&!'));
});

test('the holders of a lock or semaphore are derived from the capacities of its contenders', async (t) => {
  const lease = 'kvd/lock/a-2/00000000000a0000';
  t.same(
    [capacityOf(lease, false), capacityOf(lease, true), capacityOf(`${lease}-5`, false)],
    [1, Number.POSITIVE_INFINITY, 5],
  );
  t.same(occupancyOf([1, 1, 1]), { holderCount: 1, capacity: 1 });
  t.same(occupancyOf([3, 3]), { holderCount: 2, capacity: 3 });
  t.same(occupancyOf([3, 2, 3]), { holderCount: 2, capacity: 2 }, 'the smallest capacity applies');
  const many = Number.POSITIVE_INFINITY;
  t.match(occupancyOf([many, many, 1, many]), { holderCount: 2 }, 'a writer waits for the readers');
});

test('a permission may cover a single key or a key range', async (t) => {
  const one: KeyRange = { access: 'read', from: 'a', to: 'a\0' };
  t.same(
    [isInSpan('a', one), isInSpan('ab', one), singleKeyOf(one), describeRange(one)],
    [true, false, 'a', 'a'],
  );
  const some: KeyRange = { access: 'read', from: 'a', to: 'c' };
  t.same([isInSpan('bz', some), isInSpan('c', some), singleKeyOf(some)], [true, false, null]);
  t.equal(describeRange(some), 'keys from a to c (exclusive)');
  t.ok(isInSpan('z', { ...some, to: '' }), 'without an end');
});

test('a directory shows only the key ranges that the user may read', async (t) => {
  const spans = [
    { from: 'a/5', to: 'b/2' },
    { from: 'a/1', to: 'a/3' },
    { from: 'a/2', to: 'a/4' },
    { from: 'c', to: '' },
  ];
  t.same(spansWithin('a/', spans), [
    { from: 'a/1', to: 'a/4' },
    { from: 'a/5', to: 'a0' },
  ]);
  t.same(spansWithin('b/', spans), [{ from: 'b/', to: 'b/2' }]);
  t.same(spansWithin('bb', spans), []);
  t.same(spansWithin('d/', spans), [spanOf('d/')], 'all of it');
  t.same(spansWithin('', [spanOf(''), ...spans]), [{ from: '', to: '' }]);
  t.same(spanOf('a\xff'), { from: 'a\xff', to: 'b' });
  t.same(
    spans.map((span) => folderOf(span)),
    ['', 'a/', 'a/', ''],
  );
  t.equal(folderOf({ from: 'a/b/c', to: 'a/c' }), 'a/');
  t.equal(folderOf({ from: 'a/b/c', to: 'a/b0' }), 'a/b/');
});
