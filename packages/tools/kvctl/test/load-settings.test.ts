/** Tests how `kvctl load` parses configuration files: the choice of format, each format's rules, and the limits. */
import t, { type Test } from 'tap';
import { readEntries, type ReadOptions } from '../src/load/read.js';

interface Reading {
  readonly entries: Record<string, string>;
  readonly notes: string;
  readonly problem: string | undefined;
}

async function read(file: string, content: string | Buffer, options: ReadOptions = {}): Promise<Reading> {
  async function* input(): AsyncGenerator<Buffer> {
    yield Buffer.from(content);
  }
  const entries: [string, string][] = [];
  let notes = '';
  let problem: string | undefined;
  for await (const item of readEntries(input(), { ...options, file })) {
    if ('problem' in item) problem ??= `${item.line}: ${item.problem}`;
    else if ('omittedNotes' in item) notes += `${item.omittedNotes} more\n`;
    else if ('note' in item) notes += `${item.line}: ${item.note}\n`;
    else entries.push([Buffer.from(item.key).toString(), Buffer.from(item.value).toString()]);
  }
  return { entries: Object.fromEntries(entries), notes, problem };
}

type Loaded = [file: string, content: string | Buffer, entries: Record<string, string>, note?: RegExp];
type Refused = [file: string, content: string | Buffer, problem: RegExp];

const title = (file: string, content: string | Buffer): string =>
  `${file}: ${JSON.stringify(content.toString().slice(0, 60))}`;

async function loads(t: Test, cases: readonly Loaded[]): Promise<void> {
  for (const [file, content, expected, note] of cases) {
    const { entries, notes, problem } = await read(file, content);
    t.strictSame({ entries, problem }, { entries: expected, problem: undefined }, title(file, content));
    if (note !== undefined) t.match(notes, note);
  }
}

async function refuses(t: Test, cases: readonly Refused[]): Promise<void> {
  for (const [file, content, expected] of cases) {
    const { entries, problem } = await read(file, content);
    t.match(problem ?? 'it was loaded', expected, title(file, content));
    t.strictSame(entries, {});
  }
}

const repeated = (count: number, row: (index: number) => string): string =>
  Array.from({ length: count }, (_, index) => row(index)).join('');

t.test('an indented INI setting stands by itself whatever its name looks like', async (t) => {
  await loads(t, [
    ['a.ini', 'path = /x\n  guest ok = yes', { path: '/x', 'guest ok': 'yes' }, /does not continue/],
    ['a.ini', 'a = 1\n  größe = 2', { a: '1', größe: '2' }],
    ['a.ini', 'a = 1\n  b[x] = 2', { a: '1', 'b[x]': '2' }],
    ['a.ini', 'a = ls\n  make CC=gcc', { a: 'ls\nmake CC=gcc' }],
    ['a.ini', 'a = foo\n  bar[x]==1', { a: 'foo\nbar[x]==1' }],
    ['a.ini', 'a = foo\n  pip install bar == 1', { a: 'foo\npip install bar == 1' }],
  ]);
  await t.resolves(read('a.ini', `a = 1\n  ${'ж'.repeat(10_000_000)}`), 'a huge word');
});

t.test('quotes inside a value', async (t) => {
  await loads(t, [
    ['a.ini', 'a = log --format="%h ; %s" ; "why"', { a: 'log --format="%h ; %s"' }, /comment '; "why"'/],
    ['a.ini', 'a = echo "x \\" # y"', { a: 'echo "x \\" # y"' }],
    ['a.ini', 'a = 5" ; or 7"', { a: '5"' }],
    ['a.env', `A='it'\\''s'\nB='it'"'"'s' # c\nC='x\\'`, { A: "it's", B: "it's", C: 'x\\' }],
  ]);
  await refuses(t, [
    ['a.env', "A='it'\\''s", /^1: a quote is not closed/],
    ['a.toml', 'port = 1\nhost = localhost', /^2: not TOML: .*text needs quotes/],
    ['a.toml', 'a = true\na = true', /^2: not TOML: (?!.*needs quotes)/],
  ]);
});

t.test('the extension decides the format', async (t) => {
  await loads(t, [
    ['a.toml', 'a.b = [1]', { 'a/b/0': '1' }],
    ['A.TOML.example', 'a.b = [1]', { 'a/b/0': '1' }],
    ['a.ini', 'a = 1 ; why', { a: '1' }],
    ['a.yaml', '{"key": "a", "value": "b"}', { key: 'a', value: 'b' }],
    ['a.yml', 'text: |\n  a,key,value\n  1,2,3', { text: 'a,key,value\n1,2,3\n' }],
    ['dir/.env.local', 'A=x,key,value\nB=2', { A: 'x,key,value', B: '2' }],
    ['.env.json', '{"A":"1"}', { A: '1' }],
    ['a.csv', 'key\tvalue\na\t1', { a: '1' }],
    ['a.json', '{"key":"a","value":"1"}\n{"key":"b","value":"2"}', { a: '1', b: '2' }],
  ]);
  await refuses(t, [
    ['a.toml', 'a=word', /^1: not TOML/],
    ['a.yaml', 'a=1', /^1: .*a value without a name/],
    ['a.env', 'a: 1', /^1: not NAME=value/],
    ['a.json', 'a=1', /^1: not JSON/],
    ['-', 'a=1', /^1: not JSON.*use --format/],
    ['setup.cfg', '[a]\nb = 1', /^1: not JSON.*use --format/],
    ['a.txt', 'key,value\na,1', /^1: not JSON.*use --format/],
  ]);
  t.same((await read('a.toml', 'a.b = [1]', { format: 'env' })).entries, { 'a.b': '[1]' });
});

t.test('.properties files are read as Java reads them', async (t) => {
  const file = 'a.properties';
  await loads(t, [
    [file, 'a=1\nb : 2\n\tc 3\nd\ne = = 5 ', { a: '1', b: '2', c: '3', d: '', e: '= 5 ' }],
    [file, 'a\\ b\\:c=\\ x\\=\\t\\q\\u00e4d\\ud83d\\ude00', { 'a b:c': ' x=\tqäd😀' }],
    [file, '# why \\\n! too\na="b" # c', { a: '"b" # c' }],
    [file, 'a=x \\\r\n   #y\\\\\r\nb=\\u00\\\n e4\\\n\nc=z\\', { a: 'x #y\\', b: 'ä', c: 'z' }],
    [file, 'a="b"', { a: '"b"' }, /the quotes are part of the value/],
    [file, Buffer.from('\ufeffa=größe\r\n', 'utf16le'), { a: 'größe' }],
  ]);
  await refuses(t, [
    [file, 'a=1\nb=C:\\users', /^2: \\u is not followed by four hex digits/],
    [file, Buffer.from('a=1\nb=größe', 'latin1'), /^2: not UTF-8 text; save it as UTF-8/],
    [file, Buffer.from('a=1', 'utf16le'), /^1: not UTF-8 text/],
    [file, 'a=\\ud83d', /^1: .*surrogate/],
  ]);
});

t.test('indented lines continue a value in INI', async (t) => {
  await loads(t, [
    ['a.ini', 'r = foo\n  bar==1.0\n\n  # why\n  c = d\n\ns = 1', { r: 'foo\nbar==1.0\n\nc = d', s: '1' }],
    ['a.ini', 'env = A=1\n  B=2', { env: 'A=1\nB=2' }],
    ['a.ini', 'text = Hello\n  Note: this', { text: 'Hello\nNote: this' }],
    ['a.ini', 'r = ; why\n  a = b\n  [c]', { r: 'a = b\n[c]' }],
    ['a.ini', 'r = "a"\n  "b"', { r: '"a"\n"b"' }],
    ['a.ini', '[s]\n  a = 1\n  b = 2', { 's/a': '1', 's/b': '2' }],
    ['a.ini', 'a = 1\n\tb = 2', { a: '1', b: '2' }, /^2: it is indented, but does not continue/m],
  ]);
});

t.test('YAML: null, tags, aliases and merge keys', async (t) => {
  await loads(t, [
    ['a.yaml', 'a:\nb: ""\nc: !!str\nd: !!null ""\ne: [~, x]\nf: {g}', { b: '', c: '', 'e/1': 'x' }],
    ['a.yaml', 'a: !!binary aGk=\nb: !!timestamp 2020-01-02', { a: 'aGk=', b: '2020-01-02' }, /!!binary/],
    ['a.yaml', 'null: 1\n~: 2\n__proto__: 3', { null: '1', '~': '2', ['__proto__']: '3' }],
    ['a.yaml', 'a: !Ref b\nc: !If [d]\ne: !Map {f: 1}', { a: 'b', 'c/0': 'd', 'e/f': '1' }, /^3: .*!Map/m],
    ['a.yaml', '%YAML 1.1\n---\na: 010\nb: yes', { a: '010', b: 'yes' }],
    ['a.yaml', 'a: &n b\n*n : c\n"<<": d', { a: 'b', b: 'c', '<<': 'd' }],
    ['a.yaml', 'x: {b: 0}\n<<: [{x: {a: 1}, y: 1}, {y: 2, z: 3}]', { 'x/b': '0', y: '1', z: '3' }],
  ]);
  await refuses(t, [
    ['a.yaml', 'a: 1\nb: {{ name }}', /^2: a mapping or list is used as a name/],
    ['a.yaml', '<<: {a: 1}\n<<: {a: 2}', /^2: .*<< is defined twice; write <<: \[/],
    ['a.yaml', '<<: text', /^1: .*cannot merge/],
    ['a.yaml', 'a: &x 1\n---\nb: *x', /^3: .*unidentified alias "x"/],
  ]);
});

t.test('colliding keys and documents never merge into settings that the file does not contain', async (t) => {
  await refuses(t, [
    ['a.yaml', 'a/b: 1\na:\n  b: 2', /^3: .*line 1 would both become the key a\/b/],
    ['a.toml', '"a/0" = 1\na = [2]', /^2: .*both become the key a\/0/],
    ['a.json', '{"a/b": {"c": 1}, "a": {"b/c": 2}}', /both become the key a\/b\/c/],
    ['a.ini', '[a]\nb/c = 1\n[a/b]\nc = 2', /^4: .*both become/],
    ['a.yaml', 'name: a\nport: 1\n---\nname: b', /^4: .*several documents.*line 1 set name/],
    ['a.yaml', '- a: 1\n---\n- b: 2', /^3: .*several documents.*are lists/],
    ['a.yaml', 'a: {b: 1}\n---\na: 2', /^3: .*several documents/],
    ['a.json', '{"id": 1, "x": 1}\n{"id": 2, "y": 2}', /^2: .*several documents/],
    ['a.toml', 'a = 1\n# b\rc = 2\n', /^2: not TOML: a carriage return/],
  ]);
  await loads(t, [
    ['a.yaml', 'a: {b: 1}\n---\n---\na: {c: [2, 3]}', { 'a/b': '1', 'a/c/0': '2', 'a/c/1': '3' }],
    ['a.json', '{"a": {"x": 1}, "a": {"y": 2}}', { 'a/y': '2' }, /skipped a: it is a duplicate/],
    ['a.json', '{"a": 1}\n{"a": 2}', { a: '2' }],
    ['a.toml', '[a]\n[b]\nc = -inf', { 'b/c': '-inf' }, /^1: skipped a/m],
  ]);
  const { problem } = await read('a.yaml', 'a: [\nb: 1\n', { fromLine: 9 });
  t.match(problem, /not YAML/, '--from-line does not hide that the file cannot be read');
});

t.test('notes beyond the first ten are counted', async (t) => {
  const { notes } = await read(
    'a.yaml',
    repeated(25, (n) => `a${n}:\n`),
  );
  t.match(notes, /^10: skipped a9: .*\n15 more\n$/m);
});

t.test('a small file that would expand without bound is rejected', async (t) => {
  const doubling = repeated(40, (n) => `a${n + 1}: &a${n + 1} [*a${n}, *a${n}]\n`);
  const long = 'x'.repeat(90_000);
  await refuses(t, [
    ['a.yaml', `a0: &a0 []\n${doubling}`, /expand to more than 64 MiB/],
    ['a.yaml', `a: &a ${long}\nb: [${'*a,'.repeat(1_000)}]`, /expand to more than 64 MiB/],
    ['a.json', `{"${long}": [${'null,'.repeat(1_000)}1]}`, /expand to more than 64 MiB/],
    ['a.yaml', '- '.repeat(50_000), /^1: not YAML: nesting exceeded/],
    ['a.yaml', `${'- '.repeat(101)}a`, /^1: .*nest/],
    ['a.yaml', `[${'a,'.repeat(1_000_000)}]`, /^1: it has more than 1000000 indicators/],
    ['a.csv', `key,value\n${','.repeat(16_384)}`, /^2: it has more than 16384 columns/],
    ['a.toml', `a = ${'['.repeat(20_000)}${']'.repeat(20_000)}`, /^1: it is nested more than 100 levels/],
    ['a.toml', `[${'a.'.repeat(200)}a]`, /^1: it is nested more than 100 levels/],
    ['a.toml', `a = 1\nb = "${long}${long}"`, /^2: a string or number in TOML may have at most/],
  ]);
  await loads(t, [
    ['a.toml', `a = 1e999999999\nb = '${'['.repeat(200)}'`, { a: '1e999999999', b: '['.repeat(200) }],
    ['a.yaml', `${'- '.repeat(100)}a`, { [Array(100).fill(0).join('/')]: 'a' }],
    ['a.csv', `key,value\na,1${','.repeat(16_382)}`, { a: '1' }],
    ['a.env', 'A=x\nB=$A$A', { A: 'x', B: '$A$A' }],
  ]);
});

t.test('long runs of one character take linear time', async (t) => {
  const run = ' '.repeat(400_000);
  const before = process.cpuUsage();
  await read('a.env', `A=b${run}c`);
  await read('a.ini', `[a${run}b`);
  await read('a.ini', `a${run}b`);
  // With backtracking, each of these takes minutes.
  t.ok(process.cpuUsage(before).user < 10_000_000);
});

t.test('a closing bracket of YAML may stand below the first letter of its name', async (t) => {
  await loads(t, [
    [
      'a.yaml',
      'web:\n  hosts: [\n    a,\n    "b"\n  ]\n  port: 80\n',
      { 'web/hosts/0': 'a', 'web/hosts/1': 'b', 'web/port': '80' },
    ],
    [
      'a.yaml',
      'a: {\r\n  b: [\r\n    1\r\n  ]\r\n} # c\r\nd:\r\n- [\r\n  2\r\n]\r\n',
      { 'a/b/0': '1', 'd/0/0': '2' },
    ],
    [
      'a.yaml',
      'a: |\n  {\n  }\nb: [\n  1\n]\nc: |\n\n  ]\n  x\n  ]\n',
      { a: '{\n}\n', 'b/0': '1', c: '\n]\nx\n]\n' },
    ],
  ]);
  await refuses(t, [
    ['a.yaml', 'a: b\n]\n', /^2: not YAML/],
    ['a.yaml', 'a: [\n  1\n]\nb: 1\nb: 2\n', /^5: not YAML/],
  ]);
});
