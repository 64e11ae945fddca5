/** kvctl refuses a bad file within a small heap, and says so before it asks for a cluster or for options. */
import { writeFileSync } from 'node:fs';
import path from 'node:path';
import { freePorts } from '@kvd/processes';
import t from 'tap';
import { kvctlBin, runProgram } from '../../../../test/support/cluster.js';

const FILES: [name: string, content: () => string, problem: RegExp][] = [
  ['notes.yaml', () => 'a:\nb: [', /line 2: not YAML/],
  ['first.jsonl', () => '{"key":"a","value":1}', /line 1: "value" is a number/],
  ['many.env', () => 'A=1\n'.repeat(7e6), /line 2000001: it has more than 2000000 entries/],
  ['wide.csv', () => `key,value\n${','.repeat(3e7)}`, /line 2: it has more than 16384 columns/],
  ['deep.json', () => '['.repeat(3e7), /line 1: .*column 1001: more than 1000 levels/],
  ['long.yaml', () => `[${'1,'.repeat(15e6)}1]`, /line 1: it has more than 1000000 indicators/],
];

t.test('the problem of a file is the first thing that is reported', async (t) => {
  const directory = t.testdir();
  const [unused] = await freePorts(1);
  for (const [name, content, problem] of FILES) {
    const file = path.join(directory, name);
    writeFileSync(file, content());
    const { code, stderr } = await runProgram(kvctlBin, ['load', file, '-e', `127.0.0.1:${unused}`], {
      env: { NODE_OPTIONS: '--max-old-space-size=512' },
    });
    t.match({ code, firstLine: stderr.split('\n')[0] }, { code: 4, firstLine: problem }, name);
  }
});

t.test('other commands report a wrong file before they ask for a cluster or for options', async (t) => {
  const directory = t.testdir({ file: 'something else', empty: {} });
  const [file = '', empty = '', data = ''] = ['file', 'empty', 'new'].map((name) =>
    path.join(directory, name),
  );
  const [unused] = await freePorts(1);
  const cases: [args: string[], problem: RegExp][] = [
    [['snapshot', 'restore', file, '--data', data], /this is not a kvd backup/],
    [['snapshot', 'save', empty, '--overwrite'], /empty: it is a directory/],
    [['recover', 'apply', empty, '--data', data], /empty is not the data directory of a replica/],
    [['archive', 'restore', empty, '--data', data], /there is no archive in/],
    [['restore-keys', 'a/', '--archive', empty], /there is no archive in/],
    [['archive', 'status', file], /file is a file, but an archive is a directory/],
    [['archive', 'run', file], /file is a file, but an archive is a directory/],
    [['archive', 'restore', file, '--data', data], /file is a file, but an archive is a directory/],
    [['archive', 'restore', empty, '--data', file], /file is a file, not a directory/],
    [['snapshot', 'restore', '-', '--data', file], /file is a file, not a directory/],
    [['recover', 'apply', empty, '--data', file], /file is a file, not a directory/],
    [['inspect', file], /file is not a backup of kvd\/log.*kvctl snapshot status/],
    [['get', 'key', '--token-file', empty], /empty: it is a directory/],
    [['erasures', '--save', file], /file was not written by kvctl erasures --save/],
    [['erasures', '--save', path.join(data, 'list')], /list: no such directory/],
  ];
  for (const [args, problem] of cases) {
    const { stderr } = await runProgram(kvctlBin, args, { env: { KVCTL_ENDPOINTS: `127.0.0.1:${unused}` } });
    t.match(stderr.split('\n')[0], problem, args.slice(0, 2).join(' '));
  }
});
