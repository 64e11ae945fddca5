/** Reading text and JSON in the encodings in which users save them, and the resulting error messages. */
import assert from 'node:assert/strict';
import fc from 'fast-check';
import t from 'tap';
import {
  JsonReader,
  JsonText,
  parseJson,
  parseJsonKeeping,
  TextNormalizer,
  readPlainText,
  TextError,
  writeJson,
} from '../src/index.js';

const TEXT = 'näive\n"日本" 😀\n\nend';

/** The same text, as different programs save it. */
const SAVED: Readonly<Record<string, Buffer>> = {
  'UTF-8': Buffer.from(TEXT),
  'UTF-8 with a mark': Buffer.from(`\uFEFF${TEXT}`),
  'UTF-16 LE with a mark': Buffer.from(`\uFEFF${TEXT}`, 'utf16le'),
  'UTF-16 LE': Buffer.from(TEXT, 'utf16le'),
  'UTF-16 BE with a mark': Buffer.from(`\uFEFF${TEXT}`, 'utf16le').swap16(),
  'UTF-16 BE': Buffer.from(TEXT, 'utf16le').swap16(),
  CRLF: Buffer.from(TEXT.replaceAll('\n', '\r\n')),
  CR: Buffer.from(TEXT.replaceAll('\n', '\r')),
  'UTF-16 LE with CRLF': Buffer.from(`\uFEFF${TEXT.replaceAll('\n', '\r\n')}`, 'utf16le'),
};

t.test(
  'text is decoded identically in all encodings, with all line endings and in chunks of any size',
  async (t) => {
    for (const [how, bytes] of Object.entries(SAVED)) {
      t.equal(readPlainText(bytes), TEXT, how);
      for (let size = 1; size < bytes.length; size++) {
        const text = new TextNormalizer();
        const pieces: Buffer[] = [];
        for (let at = 0; at < bytes.length; at += size) pieces.push(text.push(bytes.subarray(at, at + size)));
        const found = Buffer.concat([...pieces, text.end()]).toString();
        if (found !== TEXT) t.equal(found, TEXT, `${how}, pieces of ${size}`);
      }
    }
    for (const short of ['', 'a', 'ab', '\n', '\r', 'ä'])
      t.equal(readPlainText(Buffer.from(short)), short.replace('\r', '\n'));
  },
);

t.test('bytes that are not text are refused with a reason and a remedy', async (t) => {
  const latin = (text: string) => Buffer.from(text, 'latin1');
  const cases: [bytes: Buffer, why: RegExp][] = [
    [
      latin('{\n"data": "donn\xe9es"\n}'),
      /^line 2: not UTF-8: byte 0xe9, "é" in Windows-1252; save it as UTF-8/,
    ],
    [Buffer.concat([Buffer.from('\uFFFD ok '), latin('\x80 5')]), /^line 1: not UTF-8: byte 0x80, "€"/],
    [Buffer.from([0x1f, 0x8b, 8, 0, 0]), /compressed.*gunzip/],
    [Buffer.from('PK\x03\x04…'), /workbook.*CSV/],
    [Buffer.from([0xff, 0xfe, 0, 0, 0x41, 0, 0, 0]), /UTF-32; save it as UTF-8/],
    [Buffer.from([0xff, 0xfe, 0x41, 0, 0x00, 0xd8, 0x41, 0]), /UTF-16/],
  ];
  for (const [bytes, why] of cases) {
    t.throws(() => readPlainText(bytes), { name: 'TextError', message: why });
  }
  try {
    readPlainText(latin('a\nb\n\xff'));
    t.fail('it was taken');
  } catch (error) {
    t.equal(error instanceof TextError && error.line, 3);
  }
});

t.test('invalid JSON is rejected with the position and the reason', async (t) => {
  const cases: [text: string, message: string | RegExp][] = [
    ['{“a”: 1}', 'line 1, column 2: “ is a typographic quote; JSON requires "'],
    ["{'a': 1}", 'line 1, column 2: JSON requires double quotes, not single quotes'],
    ['{\n  "a": 1,\n}', 'line 2, column 9: trailing comma before }'],
    ['{"a": 1\n "b": 2}', /^line 2, column 2: expected a comma or }, found '"'/],
    ['{"a": 1} {"b": 2}', 'line 1, column 10: more than one value'],
    ['{\n// why\n"a": 1}', 'line 2, column 1: JSON does not allow comments'],
    ['{"a": NaN}', "line 1, column 7: expected a value, found 'NaN'"],
    ['{"a": 007}', "line 1, column 7: expected a value, found '007'"],
    ['{a: 1}', /^line 1, column 2: expected a name in quotes, found 'a'/],
    ['{"a":\u00a01}', 'line 1, column 6: expected a value, found a no-break space (U+00A0)'],
    ['```json\n{}\n```', /^line 1, column 1: a Markdown code fence/],
    ['{"a": "C:\\Users"}', 'line 1, column 10: invalid escape \\U; write a backslash as \\\\'],
    ['{"a": "x\ny"}', /^line 1, column 7: unterminated string; .*\\n$/],
    ['{"a": "x', 'line 1, column 7: unterminated string'],
    ['{"a": "\t"}', 'line 1, column 8: control character U+0009 in a string'],
    ['[1, 2', 'line 1, column 6: expected a comma or ], found the end of the input'],
    ['', 'line 1, column 1: the input is empty'],
    ['['.repeat(5_000), /more than 1000 levels/],
  ];
  for (const [text, message] of cases) {
    t.throws(() => parseJson(text), { name: 'JsonError', message }, text.slice(0, 20));
  }
});

t.test('consecutive JSON values are read with their positions', async (t) => {
  const text = '{"a": "\\u00e9\\n", "b": [1.50, true, null, {}], "a": []}\n\n  "x"\n-1e3 ';
  const reader = new JsonReader(text);
  const found: unknown[] = [];
  const lines: number[] = [];
  for (let node = reader.next(); node !== null; node = reader.next()) {
    found.push(JSON.parse(text.slice(node.start, node.end)));
    lines.push(reader.lineAt(node.start));
  }
  t.same(found, [{ a: [], b: [1.5, true, null, {}] }, 'x', -1000]);
  t.same(lines, [1, 3, 4]);
  t.equal(reader.lineAt(0), 1, 'also backwards');
  const first = new JsonReader(text).next();
  t.same(first?.type === 'object' && first.members.map(({ name }) => name), ['a', 'b', 'a']);
});

t.test('JsonReader accepts exactly what JSON.parse accepts', async (t) => {
  const parts = [
    '{',
    '}',
    '[',
    ']',
    ',',
    ':',
    '"a"',
    '"\\n"',
    '1',
    '-0',
    '1.5e-7',
    'true',
    'null',
    ' ',
    '\n',
    '01',
    '"',
  ];
  let seed = 7;
  const random = (below: number): number => {
    seed = (seed * 1_103_515_245 + 12_345) % 2 ** 31;
    return Math.floor((seed / 2 ** 31) * below);
  };
  const isJson = (parse: () => unknown): boolean => {
    try {
      parse();
      return true;
    } catch {
      return false;
    }
  };
  let taken = 0;
  for (let round = 0; round < 20_000; round++) {
    const text = Array.from({ length: 1 + random(7) }, () => parts[random(parts.length)]).join('');
    const wanted = isJson(() => JSON.parse(text));
    const found = isJson(() => {
      const reader = new JsonReader(text);
      if (reader.next() === null || reader.next() !== null) throw new Error('not one value');
    });
    if (wanted) taken++;
    if (found !== wanted) t.equal(found, wanted, JSON.stringify(text));
  }
  t.ok(taken > 500, `${taken} were JSON`);
});

t.test(
  'writeJson writes JSON-representable values unchanged, and rejects others with their path',
  async (t) => {
    fc.assert(
      fc.property(fc.jsonValue(), (value) => assert.deepStrictEqual(JSON.parse(writeJson(value, '')), value)),
    );
    class Point {
      x = 1;
    }
    const loop: { inner: object } = { inner: {} };
    loop.inner = [loop];
    const long = new JsonText(' {"n": 12345678901234567890,\n"e":1e400}\n');
    const given = {
      at: new Date(0),
      gone: undefined,
      bytes: Buffer.of(7),
      long,
      list: [Object.create(null)],
    };
    t.equal(
      writeJson(given, ''),
      '{"at":"1970-01-01T00:00:00.000Z","bytes":{"type":"Buffer","data":[7]},' +
        '"long":{"n": 12345678901234567890,\n"e":1e400},"list":[{}]}',
    );
    const rawJSON = (JSON as { rawJSON?: (text: string) => unknown }).rawJSON?.('12345678901234567890');
    if (rawJSON !== undefined) t.equal(writeJson([rawJSON], ''), '[12345678901234567890]');
    const wrong: [value: unknown, message: string][] = [
      [undefined, 'data is not JSON: undefined'],
      [{ a: [1, new Map()] }, 'data.a[1] is not JSON: Map'],
      [{ a: { b: Number.NaN } }, 'data.a.b is not JSON: NaN'],
      [[Number.NEGATIVE_INFINITY], 'data[0] is not JSON: -Infinity'],
      [[1, undefined], 'data[1] is not JSON: undefined'],
      [Array(1), 'data[0] is not JSON: undefined'],
      [new Error('x'), 'data is not JSON: Error'],
      [{ point: new Point() }, 'data.point is not JSON: Point'],
      [{ n: 7n }, 'data.n is not JSON: bigint'],
      [{ run: () => 1 }, 'data.run is not JSON: function'],
      [{ at: new Date(Number.NaN) }, 'data.at is not JSON: an invalid date'],
      [{ bytes: Uint8Array.of(1) }, 'data.bytes is not JSON: Uint8Array'],
      [loop, 'data.inner[0] is not JSON: it contains itself'],
    ];
    for (const [value, message] of wrong)
      t.throws(() => writeJson(value, 'data'), { code: 'KVD_BAD_REQUEST', message }, message);
    t.throws(() => new JsonText('{"a":}'), {
      code: 'KVD_BAD_REQUEST',
      message: /^invalid JSON: line 1, column 6/,
    });
  },
);

t.test('object members with a given name are kept as raw JSON text', async (t) => {
  const text = '{"a":[{"data":{"data":1e400}},{"d\\u0061ta": 10000000000000000001 }],"n":[1.5,null,"x"]}';
  t.strictSame(parseJsonKeeping('data', text), {
    a: [{ data: new JsonText('{"data":1e400}') }, { data: new JsonText('10000000000000000001') }],
    n: [1.5, null, 'x'],
  });
  t.throws(() => parseJsonKeeping('data', '{"data":'), { name: 'JsonError' });
});
