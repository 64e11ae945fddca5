/** Tests `kvctl check` as a user runs it, with a real process, real files and its exit codes. */
import { spawnSync } from 'node:child_process';
import fs from 'node:fs';
import path from 'node:path';
import { fileURLToPath } from 'node:url';
import { test } from 'tap';
import { runCli } from '../src/cli/run-cli.js';
import { describeError, exitCodeOf } from '../src/errors.js';

const root = fileURLToPath(new URL('../../..', import.meta.url));
const data = path.join(root, 'packages/checker/test/data');

function check(args: readonly string[], input?: string | Buffer) {
  const { status, stdout, stderr } = spawnSync(path.join(root, 'bin/kvctl'), ['check', ...args], {
    encoding: 'utf8',
    ...(input === undefined ? {} : { input }),
  });
  return { status, stdout, stderr };
}

/** Runs the command in this process, which is cheaper, and returns how it failed; null if it did not. */
async function failureOf(...args: readonly string[]): Promise<object | null> {
  try {
    await runCli(['check', ...args]);
    return null;
  } catch (error) {
    return { status: exitCodeOf(error), ...describeError(error) };
  }
}

const PUT = '{"client":"a","op":"put","key":"k","value":"1","start":0,"end":1,"outcome":"ok"}\n';
const STALE = '{"client":"b","op":"get","key":"k","value":null,"start":2,"end":3,"outcome":"ok"}\n';

test('a linearizable history: exit 0', (t) => {
  t.match(check([path.join(data, 'etcd_002.log')]), {
    status: 0,
    stdout: /^77 operations .*\nLINEARIZABLE\n$/,
  });
  t.match(check([path.join(data, 'kv_c10-ok.edn'), '--format', 'edn']), { status: 0 });
  t.end();
});

test('a history that is not linearizable: exit 1, with the violation on stdout and an HTML report in the file', (t) => {
  const page = path.join(t.testdir(), 'out.html');
  t.match(check(['-', '--report', page], PUT + STALE), {
    status: 1,
    stdout: /NOT LINEARIZABLE: 1 key\n[^]*> client b {2}get "k" -> absent/,
    stderr: '',
  });
  t.match(fs.readFileSync(page, 'utf8'), /^<!doctype html>[^]*<\/html>\n$/);
  const { status, stdout } = check(['-', '-o', 'json'], PUT + STALE);
  t.equal(status, 1);
  t.equal(stdout.trim().split('\n').length, 1);
  t.match(JSON.parse(stdout), {
    verdict: 'violated',
    linearizable: false,
    violations: [{ key: 'k', size: 2 }],
  });
  t.end();
});

test('a write that is missing from the final reads: exit 1, even if the history is linearizable', (t) => {
  const final = '{"op":"final","replica":"3","key":"k","value":null}\n';
  t.match(check(['-'], PUT + final), {
    status: 1,
    stdout: /LINEARIZABLE, BUT WITH ANOMALIES[^]*writes lost: 1\n.*replica 3/,
  });
  t.end();
});

test('a final value that no ordering explains: exit 1, and that read is shown', (t) => {
  const more = [
    '{"client":"a","op":"put","key":"k","value":"2","start":4,"outcome":"unknown"}',
    '{"client":"b","op":"get","key":"k","value":"2","start":5,"end":6,"outcome":"ok"}',
    '{"client":"a","op":"put","key":"k","value":"3","start":7,"end":8,"outcome":"ok"}',
    '{"op":"final","replica":"3","key":"k","value":"2"}',
  ].join('\n');
  t.match(check(['-'], PUT + more), {
    status: 1,
    stdout: /NOT LINEARIZABLE: 1 key\n[^]*> client replica 3 in the end {2}get "k" -> "2"/,
  });
  t.end();
});

test('too little time to decide: exit 5', (t) => {
  const { status, stdout } = check([path.join(data, 'kv_c10-ok.edn'), '--time-limit', '0.000001']);
  t.equal(status, 5);
  t.match(stdout, /UNDECIDED within the limit/);
  t.end();
});

test('a malformed file: exit 4 with the line; bad usage: exit 2', async (t) => {
  t.match(check(['-'], `${PUT}\nnonsense\n`), {
    status: 4,
    stdout: '',
    stderr:
      /HISTORY_MALFORMED: stdin: line 3: not JSON with one operation per line: column 1: expected a value, found 'nonsense'/,
  });
  t.match(check(['no-such-file']), { status: 2, stderr: /cannot read no-such-file/ });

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
