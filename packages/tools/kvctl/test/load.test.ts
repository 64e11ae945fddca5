/** Tests which entries `kvctl load` parses from handwritten and generated files. */
import t, { type Test } from 'tap';
import type { LoadFormat } from '../src/load/formats.js';
import { type Encoding, parseBytes } from '../src/io/bytes.js';
import { readEntries } from '../src/load/read.js';

interface Options {
  readonly format?: LoadFormat;
  readonly encoding?: Encoding;
  readonly fromLine?: number;
  readonly file?: string;
}

/**
 * Returns `key=value` for each entry (with * when it had a lease), and `line: …` for each note and problem.
 */
async function read(text: string, options: Options = {}, pieceBytes = 7): Promise<string[]> {
  async function* pieces(): AsyncGenerator<Buffer> {
    const bytes = Buffer.from(text);
    for (let at = 0; at < bytes.length; at += pieceBytes) yield bytes.subarray(at, at + pieceBytes);
  }
  const found: string[] = [];
  for await (const item of readEntries(pieces(), options)) {
    if ('problem' in item) found.push(`${item.line}: ${item.problem}`);
    else if ('note' in item) found.push(`${item.line}: ${item.note}`);
    else if ('key' in item) found.push(`${utf8(item.key)}=${utf8(item.value)}${item.isLeased ? '*' : ''}`);
  }
  return found;
}

const utf8 = (bytes: Uint8Array): string => Buffer.from(bytes).toString();

const SAME = ['config/db=postgres://db:5432', 'config/port=8080'];

/** Checks that each of the files yields the same two entries. */
async function isSame(t: Test, files: Readonly<Record<string, string>>, options?: Options): Promise<void> {
  for (const [what, text] of Object.entries(files)) t.same(await read(text, options), SAME, what);
}

const ENTRIES = [
  { key: 'config/db', value: 'postgres://db:5432' },
  { key: 'config/port', value: '8080' },
];
const PAIRS = { 'config/db': 'postgres://db:5432', 'config/port': '8080' };
const base64 = (text: string): string => Buffer.from(text).toString('base64');

t.test('JSON: lines, lists and objects, on one line or on many', async (t) => {
  const lines = ENTRIES.map((entry) => JSON.stringify(entry));
  await isSame(t, {
    lines: lines.join('\n'),
    'lines, blank ones between': `\n\n${lines.join('\n \n')}\n`,
    list: JSON.stringify(ENTRIES),
    'list, pretty': JSON.stringify(ENTRIES, null, 2),
    object: JSON.stringify(PAIRS),
    'object, pretty': JSON.stringify(PAIRS, null, '\t'),
    'objects, one a line': '{"config/db":"postgres://db:5432"}\n{"config/port":"8080"}',
    'entries, pretty, one after the other': ENTRIES.map((entry) => JSON.stringify(entry, null, 2)).join('\n'),
  });
  t.same(await read(''), []);
  t.same(await read('\n \n'), []);
  t.same(await read('[]'), []);
  t.same(await read('{"key":"a","value":"6869"}', { encoding: 'hex' }), ['1: "key": \'a\' is not hex']);
  t.same(await read('{"key":"6b","value":"6869"}', { encoding: 'hex' }), ['k=hi']);
  t.same(await read('{"6b":"6869"}', { encoding: 'hex' }), ['k=hi']);
});

t.test('base64 is accepted in its common forms: line-wrapped, URL-safe and unpadded', async (t) => {
  const bytes = Buffer.from('~~~???'.repeat(20));
  const plain = bytes.toString('base64');
  const inLines = plain.replace(/.{76}/g, '$&\r\n');
  for (const written of [plain, inLines, `${inLines}\n`, bytes.toString('base64url')]) {
    t.same(await read(JSON.stringify({ keyBase64: 'YQ', valueBase64: written })), [`a=${utf8(bytes)}`]);
    t.same(await read(`key,valueBase64\na,"${written}"`, { format: 'csv' }), [`a=${utf8(bytes)}`]);
    t.same(await read(JSON.stringify({ YQ: written }), { encoding: 'base64' }), [`a=${utf8(bytes)}`]);
    t.equal(utf8(parseBytes(written, 'base64')), utf8(bytes));
  }
  for (const wrong of ['YQ==YQ==', 'YW Jj', 'YWJjZ', 'YQ=\n=x', 'ä'])
    t.match(await read(JSON.stringify({ key: 'a', valueBase64: wrong })), [/is not base64/], wrong);
});

t.test('JSON that cannot be stored: the error has the line and the reason', async (t) => {
  const cases: [text: string, found: string | RegExp][] = [
    ['{"key":"a","value":1}', /^1: "value" is a number, not text: put it in quotes; --format json stores it/],
    ['[{"key":"a","value":null}]', /^1: "value" is null/],
    ['{"key":"a","host":"b"}', /^1: neither "value" .*; --format json reads it as settings/],
    ['[{"key":"a","value":"1"},\n{"key":"b"}]', '2: neither "value" nor "valueBase64" is present'],
    ['["a"]', /^1: not an object with "key" and "value"; --format json/],
    ['{\n "a": "1",\n}', '3: not JSON: column 1: expected a name in double quotes, found }'],
    ['"a"', /^1: not an object with "key" and "value"$/],
    ['// why\n{"a": "1"}', '1: not JSON: column 1: JSON does not allow comments'],
    ['a 1', /^1: not JSON: column 1: unexpected a; for another format, use --format/],
  ];
  for (const [text, found] of cases) t.match(await read(text), [found], text);
  const lines = '{"key":"a","value":"1"}\n{"key":"b","value":"2"\n{"key":"c","value":"3"}';
  t.same(await read(lines), [
    'a=1',
    '2: not JSON: column 23: expected a comma or }, found the end of the input',
    'c=3',
  ]);
  t.same(await read(lines, { fromLine: 3 }), ['c=3']);
  t.same(await read('[{"key":"a","value":"1"},\n{"key":"b","value":"2"}]', { fromLine: 2 }), ['b=2']);
});

t.test('a file for consul without flags is stored as written, with a note on --format consul', async (t) => {
  const entries = ENTRIES.map(({ key, value }) => ({ key, value: base64(value) }));
  const asWritten = entries.map(({ key, value }) => `${key}=${value}`);
  const text = JSON.stringify(entries, null, 2);
  const [note, ...stored] = await read(text);
  t.match(note, /^1: .*--format consul/);
  t.same(stored, asWritten);
  const mixed = [{ key: 'a', flags: 7, value: base64('1') }, { key: 'folder/', value: '' }, ...entries];
  t.match((await read(JSON.stringify(mixed), { file: 'kv.json' })).join(), '--format consul');
  t.same(await read(text, { format: 'json' }), asWritten);
  t.same(await read(text, { format: 'consul' }), SAME);
});

t.test('the output of etcdctl and consul is read', async (t) => {
  const kvs = ENTRIES.map(({ key, value }, index) => {
    return {
      key: base64(key),
      create_revision: index,
      mod_revision: index,
      version: 1,
      value: base64(value),
    };
  });
  const header = { cluster_id: 1, revision: 4 };
  const etcd = JSON.stringify({ header, kvs, count: 2 });
  await isSame(t, {
    etcdctl: etcd,
    'one a line': kvs.map((kv) => JSON.stringify(kv)).join('\n'),
    list: JSON.stringify(kvs),
  });
  await isSame(t, { etcdctl: etcd }, { format: 'etcd' });
  t.same(await read(JSON.stringify({ header })), [], 'nothing was found');
  const [first, second] = kvs;
  const empty = { ...second, value: undefined };
  t.same(await read(JSON.stringify({ header, kvs: [{ ...first, lease: 7 }, empty] })), [
    `${SAME[0]}*`,
    'config/port=',
  ]);
  t.match(await read(JSON.stringify({ header, kvs: [empty] })), [/^1: no key has a value: .* --keys-only/]);
  const consul = ENTRIES.map(({ key, value }) => ({ key, flags: 0, value: base64(value) }));
  const api = ENTRIES.map(({ key, value }) => ({ LockIndex: 0, Key: key, Flags: 0, Value: base64(value) }));
  await isSame(t, { consul: JSON.stringify(consul, null, '\t'), 'its API': JSON.stringify(api) });
  await isSame(t, { consul: JSON.stringify(consul) }, { format: 'consul' });
});

t.test('CSV and TSV tables are read as spreadsheets save them', async (t) => {
  const readCsv = (text: string): Promise<string[]> => read(text, { file: 'a.csv' });
  const rows = [['key', 'value'], ...Object.entries(PAIRS)];
  const table = (separator: string, quote = ''): string =>
    rows.map((row) => row.map((cell) => quote + cell + quote).join(separator)).join('\n');
  await isSame(
    t,
    {
      commas: table(','),
      semicolons: table(';'),
      tabs: table('\t'),
      quotes: table(',', '"'),
      'blanks around quotes, and in the header': table(' , ', '"').replace(
        '"key" , "value"',
        ' key , value ',
      ),
      'empty rows': `\n${table(';').replaceAll('\n', '\n;\n\n')}\n;;\n`,
      'another order, and case': 'Value;KEY\npostgres://db:5432;config/db\n8080;config/port',
      'said by Excel': `sep=;\n${table(';')}`,
      base64: `keyBase64,value\n${base64('config/db')},postgres://db:5432\n${base64('config/port')},8080`,
    },
    { file: 'a.csv' },
  );
  await isSame(t, { csv: table(';') }, { format: 'csv' });
  await isSame(t, { tsv: table('\t') }, { format: 'tsv' });
  t.same(await readCsv(`Settings of 2024;\n\n${table(';')}`), [
    '1: ignored the text above the header: Settings of 2024;',
    ...SAME,
  ]);
  t.same(await readCsv('key,value,note\na,1,old'), ['1: ignored other columns: note', 'a=1']);
  t.same(await readCsv('key,value\na,"x, ""y""\nz"\nb,2'), ['a=x, "y"\nz', 'b=2']);
  t.same(
    await readCsv('\r\nkey,value\r\na,"x\r\ny\nz\rw"\r\n"b\r\n", 2 \r\n,3\r\n'),
    ['9: neither "key" nor "keyBase64" is present'],
    'a cell may have lines, which count',
  );
  t.same(
    await readCsv('\r\nkey,value\r\na,"x\r\ny\nz\rw"\r\n"b\r\n", 2 \r\nc,3\r\n'),
    ['a=x\r\ny\nz\rw', 'b\r\n= 2 ', 'c=3'],
    'their ends belong to the value, and those of rows do not',
  );
  t.same(await readCsv('key,value\ra,1 \rb,2'), ['a=1 ', 'b=2'], 'lines as on old Macs');
  t.same(await readCsv('key\tvalue\na\t{"b": "c"}\n'), ['a={"b": "c"}']);
  t.same(
    await readCsv('key,value\nprompt,name: \nindent,    \nyaml,  - item\n à ,é \na, "x, y" \nb," z "'),
    ['prompt=name: ', 'indent=    ', 'yaml=  - item', ' à =é ', 'a=x, y', 'b= z '],
    'blanks belong to the value, except beside quotes',
  );
  t.same(await readCsv('key,value\n , \n  \na,1, ,\n'), ['a=1'], 'cells and rows of blanks are empty');
  t.same(
    await readCsv('key, value\na, "1"\nb, 2\nc, 3'),
    ['a=1', "3: the spaces in ' 2' are also stored: spaces are ignored only around quotes", 'b= 2', 'c= 3'],
    'blanks that may be there for the eye only are told',
  );
  t.same(
    await readCsv('key;keyBase64;value;valueBase64\n ;YQ==; ;eA==\nb; ;y ; '),
    ['a=x', 'b=y '],
    'each row fills one of two columns',
  );
  t.same(await readCsv('key;value;lease\na;1;7\nb;2;\nc;3;0'), ['a=1*', 'b=2', 'c=3']);
  t.same(await readCsv('key;value\na;\nb;4,90171E+14'), [
    'a=',
    'b=4,90171E+14',
    '3: 4,90171E+14 looks like a number that a spreadsheet has shortened',
  ]);
  const cases: [text: string, found: string | RegExp][] = [
    [
      'key,value\na,"1\nx"\nb,{"a":1,b:2}',
      /^4: 3 cells, and the header has 2: a value with , in it needs quotes/,
    ],
    ['key,value\na,1\nb,{"a":1,"b":2}', /^3: a quote is not closed, or something follows it/],
    ['key,value\n\n \r\n\n"a,1', /^5: a quote is not closed/],
    ['key,value\na,1\nb', /^3: neither "value"/],
    ['key,value\na,1\n,2', /^3: neither "key"/],
    ['key,value\na,1\nb,"2\nc,3', /^3: a quote is not closed/],
    ['key,value,Value\na,1,2', '1: two columns are called value'],
  ];
  for (const [text, found] of cases) t.match(await readCsv(text), [found], text);
  t.match(await readCsv('a,1\nb,2'), [/^1: no header/]);
});

t.test('.env files are read', async (t) => {
  const readEnv = (text: string): Promise<string[]> => read(text, { file: '.env' });
  await isSame(
    t,
    {
      plain: 'config/db=postgres://db:5432\nconfig/port=8080\n',
      'comments, export, blanks':
        '# why\n\nexport config/db = postgres://db:5432  # main\n  config/port=8080',
      quotes: `config/db='postgres://db:5432'\nconfig/port="8080" # text`,
    },
    { file: '.env' },
  );
  await isSame(t, { env: 'config/db=postgres://db:5432\nconfig/port=8080' }, { format: 'env' });
  const text = `A=a#b c\nB="x\\ny \\"z\\" \\\\ \\d"\nC='it is\n# no comment'\nD=\nE= # empty\nF=it's\nG={"a": 1}\nH=a=b`;
  t.same(await readEnv(text), [
    'A=a#b c',
    'B=x\ny "z" \\ \\d',
    'C=it is\n# no comment',
    'D=',
    'E=',
    "F=it's",
    'G={"a": 1}',
    'H=a=b',
  ]);
  t.same(
    await readEnv(`# why\r\nA="x\r\ny"\r\n\r\nB='x\r\n\ny' # z\r\nC=1 \r\n`),
    ['A=x\r\ny', 'B=x\r\n\ny', 'C=1'],
    'line ends in quotes stay as they are',
  );
  const cases: [text: string, found: string | RegExp][] = [
    ['A="x\r\ny"\r\n\r\nB 2', '4: not NAME=value'],
    ['A=1\rB 2', '2: not NAME=value'],
    ['A=1\nB 2', '2: not NAME=value'],
    ["A='x\ny'\nB='x", '3: a quote is not closed, or something follows it'],
    ['A=1\nB="x"y', '2: a quote is not closed, or something follows it'],
  ];
  for (const [text, found] of cases) t.match((await readEnv(text)).at(-1), found, text);
});

/** The entries without the notes. */
async function entries(text: string, options?: Options): Promise<string[]> {
  return (await read(text, options)).filter((found) => !/^\d+: /.test(found));
}

t.test(
  'configuration values are stored verbatim, and nested paths become slash-separated keys',
  async (t) => {
    const files = {
      json: '{"app": {"id": 1234567890123456789, "v": 1.10, "agent": "007", "on": true,\n"since": "2024-01-02T03:04:05+01:00"}}',
      yaml: '# why\napp:\n  id: 1234567890123456789\n  v: 1.10\n  agent: 007\n  on: true\n  since: 2024-01-02T03:04:05+01:00\n',
      toml: '[app]\nid = 1234567890123456789\nv = 1.10 # why\nagent = "007"\non = true\nsince = 2024-01-02T03:04:05+01:00',
      ini: '; why\n[app]\nid = 1234567890123456789\nv: 1.10\n\tagent=007\non = "true"\nsince = 2024-01-02T03:04:05+01:00',
    };
    const stored = [
      'id=1234567890123456789',
      'v=1.10',
      'agent=007',
      'on=true',
      'since=2024-01-02T03:04:05+01:00',
    ].map((entry) => `app/${entry}`);
    for (const [format, text] of Object.entries(files)) {
      t.same(await entries(text, { format: format as LoadFormat }), stored, format);
      t.same(
        await entries(text.replaceAll('\n', '\r\n'), { file: `a.${format}` }),
        stored,
        `${format} of Windows`,
      );
    }
  },
);

t.test('load reports how the input was mapped to keys', async (t) => {
  t.same(await read('{"a":{"b":1,"c":null},\n"l":["x",{"y":2}],"e":[],"header":{"revision":"t"}}'), [
    '1: nested names are joined with slashes: a > b became the key a/b',
    'a/b=1',
    '1: skipped a/c: it is null or empty',
    '2: list items are numbered: l > 0 became the key l/0',
    'l/0=x',
    'l/1/y=2',
    '2: skipped e: it is null or empty',
    'header/revision=t',
  ]);
  t.same(await entries('[{"key":"a","value":1.10},{"key":"b","value":{"c": 1e3}}]'), [
    'a=1.10',
    'b={"c": 1e3}',
  ]);
  t.same(await entries('{"key":"a","host":"b"}', { format: 'json' }), ['key=a', 'host=b']);
  const yaml =
    'base: &b\n  no: no\n  007: "null"\nown:\n  <<: *b\n  no: yes\n  gone: ~\ntext: |\n  a\n  b\n---\nl: [1.0]';
  t.same(await entries(yaml, { format: 'yaml' }), [
    'base/no=no',
    'base/007=null',
    'own/no=yes',
    'own/007=null',
    'text=a\nb\n',
    'l/0=1.0',
  ]);
  t.same(
    await entries(yaml, { format: 'yaml', fromLine: 6 }),
    ['own/no=yes', 'own/007=null', 'text=a\nb\n', 'l/0=1.0'],
    'aliases are not skipped',
  );
  t.same(await entries('a:\nb: ""\n---\n', { format: 'yaml' }), ['b=']);
  const toml = 'a.b = 0xFF\n[[s]]\nn = "x\\ty"\n[[s]]\nn = { m = [1_000] }';
  t.same(await entries(toml, { format: 'toml' }), ['a/b=0xFF', 's/0/n=x\ty', 's/1/n/m/0=1_000']);
  t.same(
    await read('[remote "a"]\nc = #fff\nu = h://x;y#z ; why\nq = "a ; b"\nbare\nl =\n  a>=1\n  b', {
      format: 'ini',
    }),
    [
      '2: nested names are joined with slashes: remote > a > c became the key remote/a/c',
      'remote/a/c=#fff',
      "3: ignored the comment '; why'; in quotes it is part of the value",
      'remote/a/u=h://x;y#z',
      'remote/a/q=a ; b',
      '5: bare has no value, and is stored empty',
      'remote/a/bare=',
      'remote/a/l=a>=1\nb',
      '7: it is indented, so it continues the value of remote/a/l',
    ],
  );
});

t.test('invalid input is rejected with its line and the reason', async (t) => {
  const cases: [text: string, found: RegExp, options: Options][] = [
    ['[a]\nb = 007', /^2: not TOML/, { file: 'x.toml' }],
    ['[a]\nb = c\nno such line', /^3: not \[section\], NAME = value/, { format: 'ini' }],
    ['a: 1\n\tb: 2', /^2: not YAML/, { format: 'yaml' }],
    ['a: 1\na: 2', /^2: not YAML: duplicated mapping key/, { format: 'yaml' }],
    ['a: &a\n  b: *a', /^2: it is nested more than 100 levels/, { format: 'yaml' }],
    ['words', /a value without a name/, { format: 'yaml' }],
    ['a: [\nb', /not YAML/, { format: 'yaml', fromLine: 5 }],
  ];
  for (const [text, found, options] of cases) t.match(await read(text, options), [found], text);
});
