/**
 * Runs the commands of README.md as written, in a copy of this repository, so that they do not interfere with another
 * cluster. Two things differ: the ports, and the timeout of kvctl, which is longer to allow for a busy machine.
 * package.nightly.test.ts runs the README's example program.
 */
import { type ChildProcess, execFileSync, spawn } from 'node:child_process';
import { once } from 'node:events';
import { mkdirSync, mkdtempSync, readFileSync, rmSync, symlinkSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { createInterface } from 'node:readline';
import { test } from 'tap';
import { isPortFree } from '@kvd/processes';
import { root } from '../support/cluster.js';

/** The input files of the setup script. */
const { inputs } = (await import(path.join(root, 'scripts/setup.mjs'))) as {
  readonly inputs: readonly string[];
};
const readme = readFileSync(path.join(root, 'README.md'), 'utf8');
const REPLICAS = 5;
const START_MS = 120_000;

/** Commands of the README that this test does not run, and why. */
const NOT_RUN: Readonly<Record<string, string>> = {
  'npm start': 'runs throughout this test',
  'npm test': 'is what runs this test',
};

/** Expected output of some of the commands. */
const SHOWN: Readonly<Record<string, RegExp>> = {
  'bin/kvctl get greeting': /^(hello|still here)\n$/,
  'bin/kvctl scan trial/KVD-101/site/02/patient/0017/': /patient\/0017\/visit/,
  'bin/kvctl cluster kill leader': /^replica \d .* stopped$/m,
  'bin/kvctl cluster up': /^replica \d .* running /m,
  'bin/kvctl drill run crash-leader': /crash-leader: PASSED/,
  'bin/kvctl status': /follower[\s\S]*follower[\s\S]*/,
  'curl http://127.0.0.1:15002/v1/kv/greeting': /^hello$/,
};

test('the commands of the README work as written', { timeout: 240_000 }, async (t) => {
  const base = await freeRange(REPLICAS);
  const directory = copyRepository();
  t.teardown(() => rmSync(directory, { recursive: true, force: true }));
  const translate = (text: string): string =>
    text.replace(/\b1500([0-4])\b/g, (_, n) => String(base + Number(n)));
  const env: NodeJS.ProcessEnv = { ...process.env, KVCTL_ENDPOINTS: `127.0.0.1:${base}` };
  const cluster = new Start(directory, base);
  t.teardown(() => cluster.stop());
  await cluster.ready();

  for (const command of blocks('sh').flatMap((block) => block.trim().split('\n'))) {
    if (command in NOT_RUN) continue;
    const [, name, value] = /^export (\w+)=(\S+)$/.exec(command) ?? [];
    if (name !== undefined && value !== undefined) {
      env[name] = translate(value);
      continue;
    }
    const typed = translate(command.replace(/^bin\/kvctl /, '$&--timeout 60000 '));
    const { code, output } = await run('sh', ['-c', typed], directory, env);
    t.equal(code, 0, code === 0 ? typed : `${typed}\n${output}`);
    const shown = SHOWN[command];
    if (shown !== undefined) t.match(output, shown, `what ${command} shows`);
  }

  t.equal(await cluster.stop(), 0, 'npm start ends cleanly');
});

test('every command that this test refers to is still in the README', async (t) => {
  const commands = blocks('sh').join('\n').split('\n');
  for (const command of [...Object.keys(NOT_RUN), ...Object.keys(SHOWN)])
    t.ok(commands.includes(command), command);
});

/** `npm start` in the copy. */
class Start {
  private readonly child: ChildProcess;
  private readonly exit: Promise<number | null>;
  private output = '';

  constructor(directory: string, port: number) {
    const command = ['start', '--', '--port', String(port)];
    const env = { ...process.env, PATH: `${path.join(directory, 'no-install')}:${process.env.PATH}` };
    this.child = spawn('npm', command, { cwd: directory, env, stdio: ['ignore', 'pipe', 'pipe'] });
    this.child.stderr?.on('data', (chunk: Buffer) => (this.output += chunk.toString()));
    this.exit = once(this.child, 'exit').then(([code]) => code);
  }

  /** Waits for the ready line. */
  async ready(): Promise<void> {
    const deadline = setTimeout(() => this.child.kill('SIGTERM'), START_MS);
    const { stdout } = this.child;
    if (stdout === null) throw new Error('npm start has no stdout');
    for await (const line of createInterface({ input: stdout })) {
      this.output += `${line}\n`;
      if (!line.startsWith(`kvd cluster ready: ${REPLICAS} replicas, leader `)) continue;
      clearTimeout(deadline);
      stdout.resume();
      return;
    }
    clearTimeout(deadline);
    throw new Error(`npm start did not become ready:\n${this.output}`);
  }

  async stop(): Promise<number | null> {
    this.child.kill('SIGTERM');
    return this.exit;
  }
}

/** Contents of the README's code blocks in one language. */
function blocks(language: string): string[] {
  return [...readme.matchAll(new RegExp(`^\`\`\`${language}\\n([\\s\\S]*?)^\`\`\`$`, 'gm'))].map(
    ([, text]) => text ?? '',
  );
}

/** Copies the repository with its installed packages and build output, so that nothing has to be rebuilt. */
function copyRepository(): string {
  const copy = mkdtempSync(path.join(tmpdir(), 'kvd-readme-'));
  // cp -p preserves modification times, which the setup script uses to see that everything is built.
  execFileSync('cp', ['-Rp', ...inputs, 'scripts', copy], { cwd: root });
  mkdirSync(path.join(copy, 'data'));
  execFileSync('cp', ['-Rp', 'sample.jsonl', 'scripts', path.join(copy, 'data')], {
    cwd: path.join(root, 'data'),
  });
  symlinkSync(path.join(root, 'node_modules'), path.join(copy, 'node_modules'));
  // Installed packages are shared. If they are out of date, the copy must not replace them.
  mkdirSync(path.join(copy, 'no-install'));
  const refusal = '#!/bin/sh\necho "not installed, or out of date: npm run setup" >&2\nexit 1\n';
  writeFileSync(path.join(copy, 'no-install', 'npx'), refusal, { mode: 0o755 });
  return copy;
}

async function run(
  program: string,
  args: readonly string[],
  cwd: string,
  env: NodeJS.ProcessEnv,
): Promise<{ code: number | null; output: string }> {
  const child = spawn(program, args, { cwd, env, stdio: ['ignore', 'pipe', 'pipe'] });
  let output = '';
  let errors = '';
  child.stdout.on('data', (chunk: Buffer) => (output += chunk.toString()));
  child.stderr.on('data', (chunk: Buffer) => (errors += chunk.toString()));
  const [code] = await once(child, 'close');
  return { code, output: code === 0 ? output : `${output}${errors}` };
}

/** The first of `count` consecutive free ports. */
async function freeRange(count: number): Promise<number> {
  for (let base = 21_000 + (process.pid % 500) * 10; base < 60_000; base += count) {
    const free = await Promise.all(Array.from({ length: count }, (_, index) => isPortFree(base + index)));
    if (free.every(Boolean)) return base;
  }
  throw new Error(`no ${count} free ports in a row`);
}
