/** Tests script parsing and execution: word splitting, operations, byte encodings and input lines. */
import type { KvdClient } from '@kvd/client';
import { bytesField } from '@kvd/store-protocol';
import t from 'tap';
import { escapeOperands, splitFlags } from '../src/cli/operands.js';
import { parseScript, ScriptError } from '../src/script/parse-script.js';
import { parseBytes, printable } from '../src/io/bytes.js';
import { ScriptExecutor, parseLine, parseOperation } from '../src/script/operations.js';
import { readWords, splitWords } from '../src/script/words.js';

t.test('words are split as in a shell', async (t) => {
  const cases: [line: string, words: string[]][] = [
    ['', []],
    ['   \t ', []],
    ['PUT a 1', ['PUT', 'a', '1']],
    ['  PUT\ta   1  ', ['PUT', 'a', '1']],
    [`PUT a 'two words'`, ['PUT', 'a', 'two words']],
    [`PUT a "it's"`, ['PUT', 'a', "it's"]],
    [`PUT a 'say "hi"'`, ['PUT', 'a', 'say "hi"']],
    [`PUT a ""`, ['PUT', 'a', '']],
    [`a"b c"d'e f'`, ['ab cde f']],
    [`"a\\"b" "c\\\\d" "e\\nf"`, ['a"b', 'c\\d', 'e\\nf']],
    [`'a\\b'`, ['a\\b']],
    ['a\\ b \\#c', ['a b', '#c']],
    ['PUT a#b 1 # comment', ['PUT', 'a#b', '1']],
    ['# all comment', []],
    ['PUT "a # b" 1', ['PUT', 'a # b', '1']],
    ['PUT ключ 値', ['PUT', 'ключ', '値']],
  ];
  for (const [line, words] of cases) t.same(splitWords(line), words, line);
});

t.test('quoted words are marked', async (t) => {
  const quoted = (line: string): boolean[] => readWords(line).map(({ isQuoted }) => isQuoted);
  t.same(quoted(`NONE 'NONE' "NONE" N\\ONE NO'NE' ''`), [false, true, true, true, true, true]);
  t.same(parseLine('EXPECT NONE'), { op: 'EXPECT', value: null });
  t.same(parseLine(`EXPECT 'NONE'`), { op: 'EXPECT', value: 'NONE' });
  t.same(parseLine('CAS a NONE 2'), { op: 'CAS', key: 'a', old: null, value: '2' });
  t.same(parseLine('CAS a "NONE" NONE'), { op: 'CAS', key: 'a', old: 'NONE', value: 'NONE' });
});

t.test('an unclosed quote is an error that reports its column', async (t) => {
  t.throws(() => splitWords(`PUT a "b`), {
    name: 'WordsError',
    message: 'the quote " in column 7 is not closed',
  });
  t.throws(() => splitWords(`PUT 'a b`), {
    name: 'WordsError',
    message: "the quote ' in column 5 is not closed",
  });
  t.throws(() => splitWords('PUT a \\'), { name: 'WordsError' });
  t.throws(() => splitWords('PUT a "b\\"'), { name: 'WordsError' }, 'an escaped quote closes nothing');
});

t.test('operation names are case-insensitive, and operands are validated', async (t) => {
  t.same(parseOperation(['put', 'a', '1']), { op: 'PUT', key: 'a', value: '1' });
  t.same(parseOperation(['PUT', '', '1']), { op: 'PUT', key: '', value: '1' }, 'the cluster refuses that');
  t.same(parseOperation(['Get', 'a']), { op: 'GET', key: 'a' });
  t.same(parseOperation(['del', 'a']), { op: 'DELETE', key: 'a' });
  t.same(parseOperation(['DELETE', 'a']), { op: 'DELETE', key: 'a' });
  t.same(parseOperation(['SCAN']), { op: 'SCAN', prefix: '' });
  t.same(parseOperation(['SCAN', 'p']), { op: 'SCAN', prefix: 'p' });
  t.same(parseOperation(['cas', 'a', '1', '2']), { op: 'CAS', key: 'a', old: '1', value: '2' });
  t.same(parseOperation(['CAS', 'a', 'NONE', '2']), { op: 'CAS', key: 'a', old: null, value: '2' });
  t.same(parseOperation(['ADD', 'n', '-9223372036854775808']), { op: 'ADD', key: 'n', delta: -(2n ** 63n) });
  t.same(parseOperation(['WATCH', 'p/']), { op: 'WATCH', prefix: 'p/', count: 1 });
  t.same(parseOperation(['watch', '', '3']), { op: 'WATCH', prefix: '', count: 3 });
  t.same(parseOperation(['SLEEP', '10']), { op: 'SLEEP', ms: 10 });
  t.same(parseOperation(['EXPECT', 'NONE']), { op: 'EXPECT', value: null });
  t.same(parseOperation(['EXPECT', 'none']), { op: 'EXPECT', value: 'none' }, 'only NONE means absent');
  for (const words of [
    ['PUT', 'a'],
    ['PUT', 'a', 'b', 'c'],
    ['GET'],
    ['FROB'],
    ['SLEEP', '-1'],
    ['SLEEP', 'x'],
    ['EXPECT'],
    ['CAS', 'a', '1'],
    ['ADD', 'n'],
    ['ADD', 'n', '1.5'],
    ['ADD', 'n', '9223372036854775808'],
    ['WATCH'],
    ['WATCH', 'p', '0'],
    ['WATCH', 'p', '10001'],
    ['WATCH', 'p', '1', '2'],
    ['TXN'],
    ['TXN', '{'],
  ]) {
    t.throws(() => parseOperation(words), { name: 'OperationError' }, words.join(' '));
  }
});

t.test('the JSON of a TXN takes the rest of its line and keeps its quotes', async (t) => {
  const parts = { compares: [], success: [{ type: 'get', key: Buffer.from("a 'b' #c") }], failure: [] };
  t.same(parseLine(`TXN {"then": [{"get": {"key": "a 'b' #c"}}]}`), { op: 'TXN', parts });
  t.same(parseLine(` txn\t{"then":[{"get":{"key":"a 'b' #c"}}]} `), { op: 'TXN', parts });
  const quoted = { compares: [], success: [{ type: 'get', key: Buffer.from('a') }], failure: [] };
  t.same(parseLine(`TXN '{"then":[{"get":{"key":"a"}}]}' # as a shell would`), { op: 'TXN', parts: quoted });
  t.equal(parseLine('  # TXN {'), null);
  t.throws(() => parseLine('TXN {"then":[{"put":{"key":"a"}}]}'), {
    name: 'OperationError',
    message: /^TXN: then\[0\]\.put\.value: is missing/,
  });
  t.throws(() => parseLine('TXN {"then":['), {
    name: 'OperationError',
    message: /^TXN: .* is not valid JSON/,
  });
});

t.test(
  'a program to run is passed to the parser as one word, and other words after -- stay separate',
  async (t) => {
    t.same(escapeOperands(['put', '--', '-k', '-']), ['put', '\0-k', '\0-']);
    t.same(escapeOperands(['put', 'lock', '--', '-v']), ['put', 'lock', '\0-v']);
    t.same(escapeOperands(['put', '--', '-hello', 'v']), ['put', '\0-hello', '\0v']);
    t.same(escapeOperands(['lock', 'm', '--', 'sh', '-c', 'exit 3']), ['lock', 'm', '\0\0sh\0-c\0exit 3']);
    const watch = ['-e', 'h:1', '-o', 'json', 'watch'];
    t.same(escapeOperands([...watch, '--', 'cat']), [...watch, '\0\0cat']);
    t.same(escapeOperands(['--reason=lock', 'put', 'a', '--', '-v']), ['--reason=lock', 'put', 'a', '\0-v']);
    t.same(escapeOperands(['lock', 'm', '--']), ['lock', 'm']);
    const token = ['--token-file', 'F', 'lock', 'm'];
    t.same(escapeOperands([...token, '--', 'cat']), [...token, '\0\0cat']);
  },
);

t.test('a word that cannot be an option is an operand', async (t) => {
  const pem = '-----BEGIN CERTIFICATE-----\nMIIB=\n-----END CERTIFICATE-----\n';
  for (const word of [pem, '--- title', '---', '- item', '-1.5', '-5a', '-a b', '-e x', '--a b=1', '-'])
    t.same(escapeOperands(['put', 'k', word]), ['put', 'k', `\0${word}`]);
  for (const word of ['-v', '--x=1', '--frob', '--reason=- typo', '-o=json', '--x=a\nb'])
    t.same(escapeOperands(['put', 'k', word]), ['put', 'k', word]);
  t.same(escapeOperands(['get', 'k', '-ojson', '-eh:1']), ['get', 'k', '-o', 'json', '-e', 'h:1']);
  for (const word of ['-hello', '-dash'])
    t.throws(() => escapeOperands(['put', word, 'v']), {
      message: new RegExp(`unknown option ${word}; .* must follow --: kvctl put k -- ${word}$`),
    });
});

t.test('help after a command is an ordinary word', async (t) => {
  t.same(escapeOperands(['put', 'k', 'help']), ['put', 'k', '\0help']);
  t.same(escapeOperands(['-o', 'json', 'get', 'help']), ['-o', 'json', 'get', '\0help']);
  t.same(escapeOperands(['help']), ['help']);
  t.same(escapeOperands(['lease', 'help']), ['lease', 'help']);
});

t.test('words after -- are passed to kvd only by cluster up', async (t) => {
  const up = ['-o', 'json', 'cluster', '--dir', 'data', 'up', '--port', '1'];
  t.same(splitFlags([...up, '--', '--alpha', '9']), [up, ['--alpha', '9']]);
  const elect = ['elect', 'cluster', 'up', '--', 'true'];
  t.same(splitFlags(elect), [elect, undefined]);
});

t.test('a script is parsed into operations with line numbers', async (t) => {
  t.same(parseScript('# first\n\nPUT a 1\r\n  GET a\nEXPECT 1'), [
    { line: 3, operation: { op: 'PUT', key: 'a', value: '1' } },
    { line: 4, operation: { op: 'GET', key: 'a' } },
    { line: 5, operation: { op: 'EXPECT', value: '1' } },
  ]);
  t.throws(() => parseScript('PUT a 1\nGTE a'), new ScriptError(2, "unknown operation 'GTE'"));
  t.throws(() => parseScript('PUT a 1\n\nGET "a'), {
    message: 'line 3: the quote " in column 5 is not closed',
  });
});

t.test('arguments are parsed strictly as text, hex or base64', async (t) => {
  t.same(parseBytes('ä', 'text'), Buffer.from([0xc3, 0xa4]));
  t.same(parseBytes('00fF', 'hex'), Buffer.from([0, 255]));
  t.same(parseBytes('AP8=', 'base64'), Buffer.from([0, 255]));
  t.throws(() => parseBytes('a\uFFFD', 'text'), { code: 'KVCTL_USAGE', message: /not UTF-8/ });
  for (const bad of ['0', '0g', ' 00']) t.throws(() => parseBytes(bad, 'hex'), { code: 'KVCTL_USAGE' }, bad);
  for (const bad of ['A', 'AP8!', 'A=P8'])
    t.throws(() => parseBytes(bad, 'base64'), { code: 'KVCTL_USAGE' }, bad);
});

t.test('bytes that are not UTF-8 are shown as base64', async (t) => {
  t.same(bytesField('key', Buffer.from('zwölf')), { key: 'zwölf' });
  t.same(bytesField('value', Buffer.from([0, 255])), { valueBase64: 'AP8=' });
  t.equal(printable(Buffer.from([0, 255])), 'base64:AP8=');
  t.equal(
    printable(Buffer.from('a\tb\n\u001b[31m\\')),
    'a\\tb\\n\\x1b[31m\\\\',
    'a value cannot draw on the terminal',
  );
});

t.test('EXPECT reports the value it found; NONE means no value', async (t) => {
  let value: string | undefined;
  const client = { get: async () => (value === undefined ? undefined : { value: Buffer.from(value) }) };
  const executor = new ScriptExecutor(client as unknown as KvdClient, {
    timeoutMs: 1_000,
    changeOptions: {},
  });
  let last = '';
  let json: object = {};
  const found = async (given: string | undefined, line: string): Promise<string> => {
    value = given;
    for (const text of ['GET a', line]) {
      const operation = parseLine(text);
      if (operation !== null) ({ mismatch: last, json } = await executor.execute(operation));
    }
    return last;
  };
  t.equal(await found('NONE', 'EXPECT NONE'), "expected no value, found 'NONE'");
  t.same(json, { op: 'EXPECT', value: 'NONE', ok: false, found: 'NONE' });
  t.equal(await found('NONE', `EXPECT 'NONE'`), '');
  t.equal(await found(undefined, 'EXPECT NONE'), '');
  t.equal(await found(undefined, `EXPECT "NONE"`), "expected 'NONE', found no value");
  t.same(json, { op: 'EXPECT', value: 'NONE', ok: false, found: null });
  const spelt = "expected 'a\\\\nb', found 'a\\nb'; a newline is written $'\\n'";
  t.equal(await found('a\nb', 'EXPECT "a\\nb"'), spelt);
});

t.test('an operation is aborted by its own signal', async (t) => {
  const executor = new ScriptExecutor({} as KvdClient, { timeoutMs: 1_000, changeOptions: {} });
  const stop = new AbortController();
  const sleeping = executor.execute({ op: 'SLEEP', ms: 60_000 }, stop.signal);
  stop.abort();
  await t.rejects(sleeping, { name: 'AbortError' });
  await executor.execute({ op: 'SLEEP', ms: 1 });
});

t.test('JSON in a script keeps its quotes and whitespace, and invalid JSON is rejected', async (t) => {
  const value = (line: string): unknown => {
    const operation = parseLine(line);
    return operation?.op === 'PUT' ? operation.value : operation;
  };
  for (const json of [
    '{"systolic":142}',
    '{"a": "x  y", "b": [1, 2]}',
    '[1, "#2"]',
    '[]',
    '{}',
    `{"it's": "\\"a\\""}`,
  ]) {
    t.equal(value(`PUT v ${json}`), json);
    t.equal(value(`PUT v ${json}   # why`), json);
  }
  t.same(parseLine('CAS v {"a": 1} {"a": 2}'), { op: 'CAS', key: 'v', old: '{"a": 1}', value: '{"a": 2}' });
  for (const text of ['{x}', '[a-z]', '{{', `'{"a":'`])
    t.equal(value(`PUT v ${text}`), text.replaceAll("'", ''));
  for (const broken of ['{"a":1', '{"a":1}}', '{a:"b"}', "{'a':1}", '{“a”:1}', '{"a":1}x'])
    t.throws(() => parseLine(`PUT v ${broken}`), {
      name: 'WordsError',
      message: /^the text from column 7 on is not JSON: /,
    });
});

t.test('a value may span several lines, written with \\n or with literal newlines', async (t) => {
  const values = (text: string) =>
    parseScript(text).map(({ line, operation }) => [
      line,
      operation.op === 'PUT' ? operation.value : operation.op,
    ]);
  t.same(values(`PUT a $'x\\ny\\t\\'z\\'\\\\'`), [[1, "x\ny\t'z'\\"]]);
  t.same(values('PUT a "x\\ny"'), [[1, 'x\\ny']], 'as in a shell');
  t.same(values('PUT a "x\n\n # \\"y\\"" # why\nGET a\n'), [
    [1, 'x\n\n # "y"'],
    [4, 'GET'],
  ]);
  t.same(values("PUT a 'x\ny'\nGET a"), [
    [1, 'x\ny'],
    [3, 'GET'],
  ]);
  const cases: [script: string, line: number, why: RegExp][] = [
    ['GET a\nPUT a "x\nPUT b "y"\nGET b', 2, /the quote " in column 7 is not closed/],
    ["PUT a it's\nPUT b it's", 1, /the quote ' in column 9 is not closed/],
    ["PUT a 'tis\nPUT b 'x'", 1, /the quote ' in column 7 is not closed/],
    ['PUT a "x\n', 1, /the quote " in column 7 is not closed/],
    ["PUT a $'x\ny'", 1, /not closed/],
    ["PUT a $'\\q'", 1, /\\q in column 9 is not one of \\n/],
    ['PUT a “x y”', 1, /^line 1: “ in column 7 is a typographic quote: write "/],
  ];
  for (const [script, line, message] of cases)
    t.throws(() => parseScript(script), { name: 'ScriptError', line, message });
});
