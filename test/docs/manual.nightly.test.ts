/**
 * Runs the JavaScript and the shell commands of every page of the manual as written, each page against a new cluster,
 * and compares the output with the page's `prints:` comments. KVD_PAGES=JOBS,KEYS selects pages. The programs in
 * docs/examples/patterns run in the same way, and are selected as `patterns`.
 */
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import {
  closeSync,
  mkdirSync,
  openSync,
  readdirSync,
  readFileSync,
  symlinkSync,
  writeFileSync,
} from 'node:fs';
import path from 'node:path';
import { type Test, test } from 'tap';
import { kvctlBin, root, runProgram, startCluster } from '../support/cluster.js';
import {
  codeBlocksOf,
  expectedOutput,
  manualPages,
  programOf,
  type Script,
  shellScriptOf,
  withAddresses,
} from './support/manual.js';

/** The workspace package behind each entry point of the package `kvd`. */
const ENTRY_POINTS = {
  '.': 'client',
  './level': 'level',
  './log': 'log-library',
  './log/test': 'sim/simulate',
  './otel': 'otel',
  './replica': 'embed',
  './test': 'test',
};
const PATTERNS = 'docs/examples/patterns';
const SCRIPT_TIMEOUT_MS = 240_000;
const selected = process.env.KVD_PAGES?.split(',');

for (const page of manualPages()) {
  if (selected?.includes(path.basename(page, '.md')) === false) continue;

  test(`${page}: every code block is run by a test`, async (t) => {
    for (const { language, code, test: file } of codeBlocksOf(page)) {
      const [what = ''] = code.split('\n', 1);
      if (file?.startsWith('none')) t.match(file, /^none, \S/, `a reason is given for ${what}`);
      else if (file !== undefined)
        t.match(readFileSync(path.join(root, file), 'utf8'), path.basename(page), `${file} reads the page`);
      else if (language === 'json') t.doesNotThrow(() => JSON.parse(code), what);
      // `text` is for output and diagrams.
      else t.ok(['js', 'sh', 'text'].includes(language), `\`\`\`${language} ${what}`);
    }
  });

  const program = await programOf(page);
  if (program !== null)
    test(`${page}: the JavaScript runs`, (t) => runScript(t, program, [process.execPath, 'page.mjs']));
  const commands = shellScriptOf(page);
  if (commands !== null)
    test(`${page}: the shell commands run`, (t) => runScript(t, commands, ['bash', '-ex', 'page.sh']));
}

if (selected?.includes('patterns') !== false) {
  for (const name of readdirSync(path.join(root, PATTERNS))) {
    const code = readFileSync(path.join(root, PATTERNS, name), 'utf8');
    test(`${PATTERNS}/${name} runs`, (t) =>
      runScript(t, { code, prints: expectedOutput([code]) }, [process.execPath, name]));
  }
}

async function runScript(t: Test, script: Script, command: readonly [string, ...string[]]): Promise<void> {
  const needsThreeReplicas = /127\.0\.0\.1:1500[12]|kvctl (member|status)/.test(script.code);
  const cluster = await startCluster({ replicas: needsThreeReplicas ? 3 : 1 });
  t.teardown(() => cluster.close());
  const endpoints = cluster.endpoints.join(',');
  if (script.code.includes('trial/'))
    await runProgram(kvctlBin, ['-e', endpoints, 'load', path.join(root, 'data/sample.jsonl')]);

  const directory = createProject(t);
  const [program, ...args] = command;
  const code = withAddresses(script.code, (replica) => cluster.address(replica));
  writeFileSync(path.join(directory, args.at(-1) ?? ''), code);
  // Output goes to files, because a program that the script leaves in the background would keep a pipe open.
  const outputs = ['stdout', 'stderr'].map((name) => path.join(directory, `.${name}`));
  const descriptors = outputs.map((file) => openSync(file, 'w'));
  const child = spawn(program, args, {
    cwd: directory,
    env: {
      ...process.env,
      PATH: `${path.join(root, 'bin')}${path.delimiter}${process.env.PATH}`,
      XDG_DATA_HOME: directory,
      KVCTL_ENDPOINTS: endpoints,
    },
    stdio: ['ignore', ...descriptors],
    detached: true,
    timeout: SCRIPT_TIMEOUT_MS,
  });
  for (const descriptor of descriptors) closeSync(descriptor);
  const [exitCode] = (await once(child, 'exit')) as [number | null];
  killProcessGroup(child.pid);

  const [stdout = '', stderr = ''] = outputs.map((file) => readFileSync(file, 'utf8'));
  t.equal(exitCode, 0, 'it succeeds', { stderr: stderr.slice(-900) });
  if (program === process.execPath) t.equal(stderr, '', 'it prints no warning');
  t.match(stdout, script.prints, 'it prints what the page says');
}

/** Creates a directory in which `kvd` can be imported, as if it were installed, and `bin/kvctl` runs, as in a checkout. */
function createProject(t: Test): string {
  // Without a package.json of its own, `kvd` would name the repository around the directory.
  const directory = t.testdir({ data: {}, 'package.json': '{}' });
  const installed = path.join(directory, 'node_modules/kvd');
  mkdirSync(installed, { recursive: true });
  const exports: Record<string, string> = {};
  for (const [entryPoint, name] of Object.entries(ENTRY_POINTS)) {
    const file = `${path.basename(name)}.mjs`;
    writeFileSync(path.join(installed, file), `export * from '@kvd/${name}';\n`);
    exports[entryPoint] = `./${file}`;
  }
  writeFileSync(path.join(installed, 'package.json'), JSON.stringify({ name: 'kvd', exports }));
  for (const name of ['bin', 'data/sample.jsonl', 'data/scripts'])
    symlinkSync(path.join(root, name), path.join(directory, name));
  return directory;
}

function killProcessGroup(leader: number | undefined): void {
  try {
    if (leader !== undefined) process.kill(-leader, 'SIGKILL');
  } catch {
    // The script left nothing running.
  }
}
