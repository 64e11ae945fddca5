/**
 * Tests that usage errors are reported before any replica is contacted (exit 2). test/kvctl tests what the commands
 * do.
 */
import { spawnSync } from 'node:child_process';
import { fileURLToPath } from 'node:url';
import { freePorts } from '@kvd/processes';
import t, { type Test } from 'tap';
import { runCli } from '../src/cli/run-cli.js';
import { exitCodeOf } from '../src/errors.js';
import { printable, printableAs } from '../src/io/bytes.js';
import { asTyped, typedName } from '../src/paths.js';

/** An endpoint where nothing listens. */
const UNUSED = `127.0.0.1:${(await freePorts(1))[0]}`;

/** Runs kvctl in this process. */
async function endOf(words: readonly string[]): Promise<{ exitCode: number; message: string }> {
  try {
    const exitCode = await runCli(['-e', UNUSED, '--timeout', '50', ...words]);
    return { exitCode, message: '' };
  } catch (error) {
    return { exitCode: exitCodeOf(error), message: error instanceof Error ? error.message : '' };
  }
}

t.test('invalid arguments to the data commands are usage errors', async (t) => {
  for (const args of [
    ['put', 'a', '1', '--if-absent', '--if-revision', '1'],
    ['put', 'a', '1', '--if-revision', 'x'],
    ['put', 'a', '1', '--lease', '0'],
    ['get', 'a', '--revision', '0'],
    ['del', '--prefix', 'a', '--if-revision', '1'],
    ['del', '--prefix', ''],
    ['--hex', 'del', '--prefix', ''],
    ['restore-keys', 'a'],
    ['restore-keys', '--revision', '1'],
    ['restore-keys', '', '--revision', '1'],
    ['restore-keys', 'a', '--key', 'a', '--revision', '1'],
    ['search', ''],
    ['search', 'a', '--keys', '--values'],
    ['txn', import.meta.dirname],
    ['run', import.meta.dirname],
    ['load', import.meta.dirname],
    ['load', '/does/not/exist'],
    ['check', import.meta.dirname],
    ['snapshot', 'status', import.meta.dirname],
    ['snapshot', 'save', '/does/not/exist'],
    ['scan', '--count', '--reverse'],
    ['txn'],
    ['txn', '/does/not/exist'],
    ['watch', 'a', '--prefix', 'b'],
    ['watch', 'a', 'b', '--', 'true'],
    ['watch', 'a', '--limit', '0'],
    ['lease'],
    ['lease', 'grant', '0'],
    ['lease', 'grant', 'soon'],
    ['lease', 'show', 'x'],
    ['lock'],
    ['lock', '--', 'true'],
    ['lock', 'm', 'true'],
    ['lock', 'm', '--ttl', '0'],
    // Node.js replaces invalid UTF-8 in arguments with this character, so two different names would refer to the same
    // lock.
    ['lock', '\uFFFD', '--', 'true'],
    ['lock', '--hex', 'ff', '--', 'true'],
    ['elect', '\uFFFD'],
    ['elect', 'e', '\uFFFD', '--', 'true'],
    ['elect', '--hex', '65', 'x', '--', 'true'],
    ['elect', 'e', '--', 'true'],
    ['elect', 'e', 'v', '--observe'],
    ['log', 'a', '--prefix', 'b'],
    ['log', '--limit', '0'],
    ['blame'],
    ['outcome'],
    ['outcome', '7'],
    ['outcome', '1.1', '--idempotency-key', 'k'],
    ['compact'],
    ['compact', '0'],
    ['compact', '5', '--keep-revisions', '5'],
    ['compact', '--keep-default', '--keep-revisions', '5'],
    ['compact', '--keep-ms', '5', '--keep-hours', '1'],
  ]) {
    const { exitCode, message } = await endOf(args);
    t.equal(exitCode, 2, args.join(' '));
    t.not(message, '', 'it says why');
    t.notMatch(message, /\0/);
  }
});

t.test('error messages quote the arguments as they were typed', async (t) => {
  t.capture(process.stderr, 'write', () => true); // suppress the help text
  const cases: [words: string[], exitCode: number, message: string | RegExp][] = [
    [
      ['put', 'a', 'b', 'c'],
      2,
      /^unexpected argument 'c': see kvctl put --help; quote a value that contains spaces$/,
    ],
    [['put', 'a'], 2, 'the value is missing: kvctl put KEY VALUE, where - reads it from stdin'],
    [['put'], 2, '<key> is missing: kvctl put <key> <value>; see kvctl put --help'],
    [['get', '-o', 'json'], 2, /^<keys\.\.> is missing: kvctl get <keys\.\.>; /],
    [['cluster', 'slow-disk', '1'], 2, /^<ms> is missing: kvctl cluster slow-disk <replica> <ms>; /],
    [['snapshot', 'check', 'x'], 2, 'unknown command snapshot check; did you mean kvctl snapshot status?'],
    [['get', 'a', '-o', 'yaml'], 2, "output: 'yaml' is not one of text, json"],
    [['status', '--verbose'], 2, 'unknown option --verbose; kvctl status --help lists them'],
    [['get', '--verbose'], 2, /lists them; a key .* must follow --: kvctl get -- --verbose$/],
    [['put', 'a', '1', '--ttl', '5', '--keep-lease'], 2, /^--ttl creates its own lease/],
    [['put', 'a', '1', '--ttl', '0'], 2, /^--ttl: '0' is not a number of seconds/],
    [['completion', 'tcsh'], 2, "shell: 'tcsh' is not one of bash, zsh, fish"],
    [['a', 'get'], 2, 'the command comes first: kvctl get a'],
    [['put', '--', '-a', '-b', '-c d'], 2, /^unexpected argument '-c d'/],
    [['put', 'k', '-v'], 2, /unknown option -v; .* must follow --: kvctl put k -- -v$/],
    [['put', '--x=1', 'v'], 2, /unknown option --x=1; .* must follow --: kvctl put k -- --x=1$/],
    [['scan', '--from', '-v'], 2, '--from needs a value; one that begins with a dash is written --from=-…'],
    [['scan', '--limit', '-1'], 2, /^--limit: '-1' is not/],
    [['put', 'k', '-h'], 2, /^nothing was done: .* must follow --: kvctl put k -- --help$/],
    [['put', '--if-absent', 'k', '--help'], 2, /^nothing was done/],
    [['put', 'k', '--version'], 2, /^nothing was done/],
    [['cluster', 'up', 'x'], 2, "unexpected argument 'x': see kvctl cluster up --help"],
    [['frob'], 2, 'unknown command frob; kvctl --help lists the commands'],
    [['cluster', 'frob'], 2, 'unknown command cluster frob; kvctl cluster --help lists the commands'],
    [['gte', 'a'], 2, 'unknown command gte; did you mean kvctl get?'],
    [['set', 'a', '1'], 2, 'unknown command set; did you mean kvctl put?'],
    [['cluster', 'strat'], 2, 'unknown command cluster strat; did you mean kvctl cluster up?'],
    [['member', 'lst'], 2, 'unknown command member lst; did you mean kvctl member list?'],
    [['scan', '--revison', '1'], 2, 'unknown option --revison; did you mean --revision?'],
    [
      ['lock', 'm', 'sh', '-c', 'echo 1'],
      2,
      /^the program to run must follow --: kvctl .*lock m -- sh -c 'echo 1'$/,
    ],
    [['lock', 'm', '--ttl', '5', 'date'], 2, /kvctl .*lock m --ttl 5 -- date$/],
    [['elect', 'e', 'me', 'ls', '-la'], 2, /kvctl .*elect e me -- ls -la$/],
    [['watch', 'a', '-limit', '3'], 2, /^unknown option -limit; long options have two dashes/],
    [['status', '-e', 'nowhere'], 2, "--endpoints: 'nowhere' is not HOST:PORT"],
    [['get', 'k', '-e', 'https://h:1,http://h:2'], 2, /^--endpoints: 'http:.* is a plaintext endpoint/],
    [['get', 'k', '--tls-ca', '/none'], 2, '--tls-ca: cannot read /none: no such file or directory'],
    [['get', 'k', '-e', `http://${UNUSED}/`], 3, /^no endpoint responded/],
    [['chaos', 'set', '--fail-rate', '0.05'], 2, /needs --replica N/],
    [['chaos', 'set', '--replica', '1', '--interval-ms', '9'], 2, /^--interval-ms: '9' is not .* from 10 to/],
    [['chaos', 'campaign'], 2, /needs --replica N/],
    [['snapshot', 'restore', 'x'], 2, '--data must be given'],
    [['del', '--prefix', ''], 2, /at least one byte; to delete every key outside kvd\/: .*kvctl txn -$/],
    [['get', ''], 4, 'a key has at least one byte'],
    [['put', '', 'x'], 4, 'a key has at least one byte'],
    [['load', '/'], 2, 'cannot read /: it is a directory'],
    [['load', '/does/not/exist'], 2, 'cannot read /does/not/exist: no such file or directory'],
    [['snapshot', 'save', '/does/not/exist'], 2, 'cannot write /does/not/exist: no such file or directory'],
  ];
  for (const [words, exitCode, message] of cases) {
    const end = await endOf(words);
    t.equal(end.exitCode, exitCode, words.join(' '));
    t.match(end.message, message);
  }
});

t.test('if nothing is listening, commands report it without waiting for a replica', async (t) => {
  for (const words of [
    ['get', 'a'],
    ['put', 'a', '1'],
    ['lock', 'm', '--', 'true'],
    ['member', 'list'],
  ]) {
    const failure = await runCli(['-e', UNUSED, ...words]).catch((error: unknown) => error);
    t.equal(exitCodeOf(failure), 3, words.join(' '));
    t.match(failure, { message: new RegExp(`^no kvd is running at ${UNUSED}: kvctl cluster up `) });
  }
  const said = t.capture(process.stderr, 'write', () => true);
  t.equal(await runCli(['-e', UNUSED, 'status']), 3);
  const texts = said().flatMap(({ args }) => args.map(String));
  said.restore();
  t.match(texts, [new RegExp(`^kvctl: no kvd is running at ${UNUSED}: kvctl cluster up `)]);
});

t.test('valid arguments get as far as contacting the cluster', async (t) => {
  for (const args of [
    ['put', 'a', '1', '--if-revision', '0'],
    ['put', '--', '-k', '--v'],
    ['put', 'k', '-----BEGIN CERTIFICATE-----\nMIIB'],
    ['put', '- k', '-1.5'],
    ['put', 'k', 'help'],
    ['scan', '--from', '--- title', '--to=-v'],
    ['watch', '- k', '--', 'cat'],
    ['get', 'a', '--revision', '1'],
    ['scan', 'p', '--reverse', '--limit', '0'],
    ['watch', 'a', '--', 'cat', '--limit'],
    ['watch', '--prefix', '', '--', 'cat'],
    ['watch'],
    ['watch', '--', 'cat'],
    ['lease', 'grant', '0.1'],
    ['lock', 'm', '--ttl', '2.5', '--', 'true'],
    ['elect', 'e', 'v', '--', 'true'],
    ['elect', 'e', '--observe'],
    ['log'],
    ['outcome', '1.1'],
    ['compact', '--keep-ms', '0'],
  ]) {
    t.equal((await endOf(args)).exitCode, 3, args.join(' '));
  }
});

/** Returns what runCli prints, and checks that it exits with 0. */
async function printed(t: Test, words: readonly string[]): Promise<string> {
  const writes = [t.capture(process.stdout, 'write', () => true), t.capture(console, 'log')];
  const exitCode = await runCli(words);
  const texts = writes.flatMap((calls) => calls().flatMap(({ args }) => args.map(String)));
  for (const { restore } of writes) restore();
  t.equal(exitCode, 0);
  return texts.join('\n');
}

t.test('help and version are printed, in English, when nothing else is requested', async (t) => {
  t.intercept(process, 'env', { value: { ...process.env, LC_ALL: 'de_DE.UTF-8' } });
  t.match(await printed(t, ['put', '--help']), /^kvctl put <key> <value>\n[^]*Options:/);
  t.match(await printed(t, ['--help']), /Commands:/);
  t.match(await printed(t, ['scan', '--limit', '5', '-h']), /^kvctl scan/);
  t.match(await printed(t, ['cluster', 'kill', '1', '--help']), /^kvctl cluster kill <replica>/);
  t.match(await printed(t, ['--version']), /^\d+\.\d+\.\d+(\+[0-9a-f]+(\.edited)?)?\n$/);
  t.match((await endOf(['put', 'k'])).message, /^the value is missing/);
  t.equal(await printed(t, ['version']), await printed(t, ['--version']));
});

t.test(
  '--help after a key prints the help, and exits with a usage error so that scripts see that nothing was done',
  async (t) => {
    const said = t.capture(process.stderr, 'write', () => true);
    t.match(await endOf(['put', 'k', '--help']), { exitCode: 2, message: /^nothing was done/ });
    t.match(await endOf(['put', 'k', '--help', '-o', 'json']), { exitCode: 2 });
    const texts = said().flatMap(({ args }) => args.map(String));
    said.restore();
    t.match(texts, [/^kvctl put <key> <value>\n[^]*Options:/]);
    t.equal(texts.length, 1, 'nothing but JSON where JSON is wanted');
  },
);

t.test('messages refer to kvctl by the name that it was invoked with', async (t) => {
  const PATH = '/usr/bin:/opt/kvd/bin';
  t.equal(typedName({ PATH, _: 'bin/kvctl' }), 'bin/kvctl');
  t.equal(typedName({ PATH, _: '/opt/kvd/bin/kvctl' }), 'kvctl', 'the shell finds it');
  t.equal(typedName({ PATH, _: '/usr/bin/npm' }), 'kvctl');
  t.equal(typedName({}), 'kvctl');
  t.equal(
    asTyped("kvctl: nobody: kvctl cluster up; (kvctl put k -- '-v')", 'bin/kvctl'),
    "kvctl: nobody: bin/kvctl cluster up; (bin/kvctl put k -- '-v')",
  );
});

t.test('binary data is printed in the form in which it would be typed', async (t) => {
  t.equal(printable(Buffer.of(0xff, 0xfe)), 'base64://4=');
  t.equal(printableAs('base64', Buffer.of(0xff, 0xfe)), 'base64://4=');
  t.equal(printableAs('hex', Buffer.of(0xff, 0xfe)), 'hex:fffe');
  t.equal(printableAs('hex', Buffer.from('a\n')), 'a\\n');
});

t.test('completion offers options once a dash is typed', async (t) => {
  for (const typed of ['-', '--', '--l'])
    t.match(await printed(t, ['--get-yargs-completions', 'kvctl', 'scan', typed]), /--limit\n/);
});

t.test('help works both before and after a command', async (t) => {
  const bin = fileURLToPath(new URL('../../../../bin/kvctl', import.meta.url));
  const { status, stdout } = spawnSync(process.execPath, [bin, 'help', 'lease', 'grant'], {
    encoding: 'utf8',
  });
  t.match([status, stdout], [0, /^kvctl lease grant <seconds>/]);
  t.equal(await printed(t, ['lease', 'grant', '--help']), stdout);
});
