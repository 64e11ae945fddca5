/** Tests `kvctl check` with real files, and its exit codes. It runs as a real process where it reads stdin. */
import { spawnSync } from 'node:child_process';
import fs from 'node:fs';
import path from 'node:path';
import { fileURLToPath } from 'node:url';
import { type Test, test } from 'tap';
import { runCli } from '../src/cli/run-cli.js';
import { Context } from '../src/context.js';
import { describeError, exitCodeOf } from '../src/errors.js';
import { Output } from '../src/io/output.js';

const root = fileURLToPath(new URL('../../../..', import.meta.url));
const data = path.join(root, 'packages/verify/checker/test/data');

function checkStdin(input: string, ...args: readonly string[]) {
  const { status, stdout, stderr } = spawnSync(path.join(root, 'bin/kvctl'), ['check', '-', ...args], {
    encoding: 'utf8',
    input,
  });
  return { status, stdout, stderr };
}

/** Runs the command in this process, which is cheaper. */
async function check(...args: readonly string[]): Promise<{ status: number; stdout: string }> {
  let stdout = '';
  const sink = { write: (text: string) => (stdout += text) } as unknown as NodeJS.WriteStream;
  const status = await runCli(
    ['check', ...args],
    (globals) => new Context(globals, undefined, new Output(globals.output, sink)),
  );
  return { status, stdout };
}

const fileOf = (t: Test, history: string): string => path.join(t.testdir({ history }), 'history');

/** Returns how the command failed; null if it did not. */
async function failureOf(...args: readonly string[]): Promise<object | null> {
  try {
    await check(...args);
    return null;
  } catch (error) {
    return { status: exitCodeOf(error), ...describeError(error) };
  }
}

const PUT = '{"client":"a","op":"put","key":"k","value":"1","start":0,"end":1,"outcome":"ok"}\n';
const STALE = '{"client":"b","op":"get","key":"k","value":null,"start":2,"end":3,"outcome":"ok"}\n';

test('a linearizable history: exit 0', async (t) => {
  t.match(await check(path.join(data, 'etcd_002.log')), {
    status: 0,
    stdout: /^77 operations .*\nLINEARIZABLE\n$/,
  });
  t.match(await check(path.join(data, 'kv_c10-ok.edn'), '--format', 'edn'), { status: 0 });
});

test('a history that is not linearizable: exit 1, with the violation on stdout and an HTML report in the file', async (t) => {
  const file = fileOf(t, PUT + STALE);
  const page = `${file}.html`;
  t.match(checkStdin(PUT + STALE, '--report', page), {
    status: 1,
    stdout: /NOT LINEARIZABLE: 1 key\n[^]*> client b {2}get "k" -> absent/,
    stderr: '',
  });
  t.match(fs.readFileSync(page, 'utf8'), /^<!doctype html>[^]*<\/html>\n$/);
  const { status, stdout } = await check(file, '-o', 'json');
  t.equal(status, 1);
  t.equal(stdout.trim().split('\n').length, 1);
  t.match(JSON.parse(stdout), {
    verdict: 'violated',
    linearizable: false,
    violations: [{ key: 'k', size: 2 }],
  });
});

test('a write that is missing from the final reads: exit 1, even if the history is linearizable', async (t) => {
  const final = '{"op":"final","replica":"3","key":"k","value":null}\n';
  t.match(await check(fileOf(t, PUT + final)), {
    status: 1,
    stdout: /LINEARIZABLE, BUT WITH ANOMALIES[^]*writes lost: 1\n.*replica 3/,
  });
});

test('a final value that no ordering explains: exit 1, and that read is shown', async (t) => {
  const more = [
    '{"client":"a","op":"put","key":"k","value":"2","start":4,"outcome":"unknown"}',
    '{"client":"b","op":"get","key":"k","value":"2","start":5,"end":6,"outcome":"ok"}',
    '{"client":"a","op":"put","key":"k","value":"3","start":7,"end":8,"outcome":"ok"}',
    '{"op":"final","replica":"3","key":"k","value":"2"}',
  ].join('\n');
  t.match(await check(fileOf(t, PUT + more)), {
    status: 1,
    stdout: /NOT LINEARIZABLE: 1 key\n[^]*> client replica 3 in the end {2}get "k" -> "2"/,
  });
});

test('too little time to decide: exit 5', async (t) => {
  const { status, stdout } = await check(path.join(data, 'kv_c10-ok.edn'), '--time-limit', '0.000001');
  t.equal(status, 5);
  t.match(stdout, /UNDECIDED within the limit/);
});

test('a malformed file: exit 4 with the line; bad usage: exit 2', async (t) => {
  t.match(checkStdin(`${PUT}\nnonsense\n`), {
    status: 4,
    stdout: '',
    stderr:
      /HISTORY_MALFORMED: stdin: line 3: not JSON with one operation per line: column 1: unexpected nonsense/,
  });
  t.match(await failureOf('no-such-file'), { status: 2, message: /cannot read no-such-file/ });

  const raw = Buffer.from(PUT.replace('"k"', '"k?"'));
  raw[raw.indexOf('?')] = 0xff;
  const directory = t.testdir({ valid: PUT, empty: '', binary: Buffer.concat([Buffer.from(PUT), raw]) });
  const valid = path.join(directory, 'valid');
  t.match(await failureOf(path.join(directory, 'binary')), {
    status: 4,
    code: 'HISTORY_MALFORMED',
    message: /binary: line 2: not UTF-8/,
  });
  t.match(await failureOf(valid, '--format', 'edn'), { status: 4, message: /line 1/ });
  t.match(await failureOf(path.join(directory, 'empty')), { status: 4, message: /no operation/ });
  t.match(await failureOf(valid, '--time-limit', '0'), { status: 2 });
  t.match(await failureOf(valid, '--format', 'xml'), { status: 2 });
  t.match(await failureOf(valid, '--report', path.join(directory, 'missing', 'out.html')), {
    status: 2,
    message: /cannot write/,
  });
  t.match(await failureOf(), { status: 2 });
});
