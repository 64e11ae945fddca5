/** Reading text and JSON in the encodings in which users save them, and the resulting error messages. */
import assert from 'node:assert/strict';
import * as fc from 'fast-check';
import t from 'tap';
import {
  decodeLines,
  decodeText,
  jsonDocuments,
  JsonText,
  parseJson,
  parseJsonKeeping,
  writeJson,
} from '../src/index.js';

const TEXT = 'näive \uFFFD\n"日本" \u0a0a\u0100 😀\n\nend';

/** The same text, as different programs save it. */
const SAVED: Readonly<Record<string, Buffer>> = {
  'UTF-8': Buffer.from(TEXT),
  'UTF-8 with a mark': Buffer.from(`\uFEFF${TEXT}`),
  'UTF-16 LE with a mark': Buffer.from(`\uFEFF${TEXT}`, 'utf16le'),
  'UTF-16 BE with a mark': Buffer.from(`\uFEFF${TEXT}`, 'utf16le').swap16(),
  CRLF: Buffer.from(TEXT.replaceAll('\n', '\r\n')),
  CR: Buffer.from(TEXT.replaceAll('\n', '\r')),
  'UTF-16 LE with CRLF': Buffer.from(`\uFEFF${TEXT.replaceAll('\n', '\r\n')}`, 'utf16le'),
};

/** The lines that are decoded from chunks of this size, and then the error, if there is one. */
async function linesOf(bytes: Buffer, size: number, lineBytesMax = 100): Promise<string[]> {
  async function* chunks(): AsyncGenerator<Buffer> {
    for (let at = 0; at < bytes.length; at += size) yield bytes.subarray(at, at + size);
  }
  const found: string[] = [];
  try {
    for await (const { line, text } of decodeLines(chunks(), lineBytesMax)) found.push(`${line}: ${text}`);
  } catch (error) {
    found.push((error as Error).message);
  }
  return found;
}

t.test(
  'a byte order mark selects the encoding, with any line endings and in chunks of any size',
  async (t) => {
    const lines = TEXT.split('\n').map((text, index) => `${index + 1}: ${text}`);
    for (const [how, bytes] of Object.entries(SAVED)) {
      t.equal(decodeText(bytes).replace(/\r\n?/g, '\n'), TEXT, how);
      for (let size = 1; size <= bytes.length; size++)
        assert.deepStrictEqual(await linesOf(bytes, size), lines, `${how}, chunks of ${size}`);
    }
    t.same(await linesOf(Buffer.from(''), 1), []);
    t.same(await linesOf(Buffer.from('a'), 1), ['1: a']);
    t.same(await linesOf(Buffer.from('a\nää\nb'), 9, 3), ['1: a', 'line 2: longer than the 3 bytes allowed']);
  },
);

t.test('bytes that are not text are refused with their line and a remedy', async (t) => {
  const cases: [what: string, bytes: Buffer, line: number][] = [
    ['Windows-1252', Buffer.from('{\n"data": "donn\xe9es"\n}', 'latin1'), 2],
    ['half a character at the end', Buffer.from('a\nb\n\xc3', 'latin1'), 3],
    ['gzip', Buffer.from([0x1f, 0x8b, 8, 0, 0]), 1],
    ['UTF-32', Buffer.from([0xff, 0xfe, 0, 0, 0x41, 0, 0, 0]), 1],
    ['UTF-16 without a mark', Buffer.from('a=1', 'utf16le'), 1],
    ['half a surrogate pair', Buffer.from('\uFEFFa\n\ud800b\n', 'utf16le'), 2],
  ];
  for (const [what, bytes, line] of cases) {
    const message = `line ${line}: not UTF-8 text; save it as UTF-8, or as UTF-16 with a byte order mark`;
    t.throws(() => decodeText(bytes), { name: 'TextError', message }, what);
    t.same((await linesOf(bytes, 64)).slice(line - 1), [message], `${what}, after the lines before it`);
  }
});

t.test('invalid JSON is rejected with the position and the reason', async (t) => {
  const cases: [text: string, message: string | RegExp][] = [
    ['{“a”: 1}', 'line 1, column 2: unexpected <U+201C>a<U+201D>'],
    ["{'a': 1}", "line 1, column 2: unexpected 'a'"],
    ['{\n  "a": 1,\n}', 'line 3, column 1: expected a name in double quotes, found }'],
    ['{"a": 1\n "b": 2}', 'line 2, column 2: expected a comma, found "b"'],
    ['{"a": 1} {"b": 2}', 'line 1, column 10: more than one value'],
    ['{"a": 1}\n x', 'line 2, column 2: unexpected x'],
    ['{\n// why\n"a": 1}', 'line 2, column 1: JSON does not allow comments'],
    ['{"a": NaN}', 'line 1, column 7: unexpected NaN'],
    ['{"a":\u00a01}', 'line 1, column 6: unexpected <U+00A0>1'],
    ['{"a": "C:\\Users"}', 'line 1, column 7: invalid escape in a string; write a backslash as \\\\'],
    ['{"a": "x\ny"}', /^line 1, column 7: unterminated string; .*\\n$/],
    ['{"a": "\t"}', 'line 1, column 7: control character in a string'],
    ['[1, 2', 'line 1, column 6: expected a comma or ], found the end of the input'],
    ['', 'line 1, column 1: the input is empty'],
    ['['.repeat(5_000), /^line 1, column 1001: more than 1000 levels/],
  ];
  for (const [text, message] of cases) {
    t.throws(() => parseJson(text), { name: 'JsonError', message }, text.slice(0, 20));
  }
});

t.test('consecutive JSON values are read with their positions', async (t) => {
  const text = '{"a": "\\u00e9\\n", "b":\n[1.50, true, null, {}],\n"a": []}\n\n  "x"\n-1e3 ';
  const nodes = [...jsonDocuments(text)];
  t.same(
    nodes.map(({ line, start, end }) => [line, JSON.parse(text.slice(start, end))]),
    [
      [1, { a: [], b: [1.5, true, null, {}] }],
      [5, 'x'],
      [6, -1000],
    ],
  );
  t.same(
    nodes[0]?.children.map(({ name, line }) => `${name} ${line}`),
    ['a 1', 'b 1', 'a 3'],
  );
});

t.test('jsonDocuments accepts exactly what JSON.parse accepts', async (t) => {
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
    '\u00a0',
    '\f',
    '1.',
    '-',
    '/**/',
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
      if ([...jsonDocuments(text)].length !== 1) throw new Error('not one value');
    });
    if (wanted) taken++;
    if (found !== wanted) t.equal(found, wanted, JSON.stringify(text));
  }
  t.ok(taken > 300, `${taken} were JSON`);
});

t.test(
  'writeJson writes JSON-representable values unchanged, and rejects others with their path',
  async (t) => {
    await fc.assert(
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
      [new Response('x'), 'data is not JSON: Response'],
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
