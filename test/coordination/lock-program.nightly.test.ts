/**
 * The program that `kvctl lock` runs: it controls the terminal, and all of its processes exit before another client
 * acquires the lock.
 */
import { type ChildProcess, spawn } from 'node:child_process';
import { once } from 'node:events';
import { readFileSync, rmSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import t, { type Test } from 'tap';
import { kvctlBin, type RunResult, runProgram, startCluster } from '../support/cluster.js';
import { HAS_TERMINAL, onTerminal } from '../support/terminal.js';

const cluster = await startCluster({ replicas: 1 });
t.teardown(() => cluster.close());
t.setTimeout(280_000);
const env = { KVCTL_ENDPOINTS: cluster.address(1) };
const kvctl = (...args: string[]): Promise<RunResult> => runProgram(kvctlBin, args, { env });
const pidsFile = path.join(cluster.dir, 'pids');

function script(name: string, text: string): string {
  const file = path.join(cluster.dir, `${name}.sh`);
  writeFileSync(file, text);
  return file;
}

/** Starts a child process and a daemon in its own session, then waits. All three record their process ids. */
const family = script(
  'family',
  `note='echo $$ >> ${pidsFile}; exec sleep 600'
   sh -c "$note" & setsid sh -c "$note" > /dev/null 2>&1 &
   echo $$ >> ${pidsFile}
   while [ "$(wc -l < ${pidsFile})" -lt 3 ]; do sleep 0.05; done
   echo ready; wait; wait`,
);
/**
 * Prints which of these processes are still running. A process that has exited has no /proc/PID/exe, even if its parent
 * has not reaped it yet.
 */
const listRunning = script(
  'list-running',
  `for p in $(cat ${pidsFile}); do [ -e /proc/$p/exe ] && echo "$p runs"; done; echo mine`,
);

/** Runs `file` under the lock `name`. Resolves when the program prints "ready". */
async function hold(t: Test, name: string, file: string, ...options: string[]): Promise<ChildProcess> {
  rmSync(pidsFile, { force: true });
  const args = [kvctlBin, 'lock', name, ...options, '--', 'sh', file];
  // Spawned without an intermediate shell, which would make it ignore some signals.
  const child = spawn(process.execPath, args, { env: { ...process.env, ...env } });
  t.teardown(() => child.kill('SIGKILL'));
  let said = '';
  child.stdout.on('data', (chunk) => (said += chunk));
  await cluster.waitFor(`the program under ${name}`, () => (/ready/.test(said) ? true : undefined));
  return child;
}

const isLinux = process.platform === 'linux';

t.test(
  'when kvctl is killed or loses its lock, all processes of the program exit before the next client acquires the lock',
  { skip: !isLinux },
  async (t) => {
    const revoke = async (name: string): Promise<void> => {
      const { stdout } = await kvctl('scan', `kvd/lock/${name}/`, '-o', 'json');
      const { lease } = JSON.parse(stdout.split('\n')[0] ?? '') as { lease: string };
      t.equal((await kvctl('lease', 'revoke', lease)).code, 0);
    };
    const causes: Record<string, readonly [end: (holder: ChildProcess) => unknown, code: number | null]> = {
      SIGTERM: [(holder) => holder.kill('SIGTERM'), 143],
      SIGQUIT: [(holder) => holder.kill('SIGQUIT'), 131],
      SIGKILL: [(holder) => holder.kill('SIGKILL'), null],
      lost: [() => revoke('lost'), 1],
    };
    for (const [name, [end, code]] of Object.entries(causes)) {
      const holder = await hold(t, name, family, '--ttl', '4');
      const ended = once(holder, 'exit');
      await end(holder);
      t.equal((await ended)[0], code, `exit code after ${name}`);
      const next = await kvctl('lock', name, '--', 'sh', listRunning);
      t.equal(next.stdout, 'mine\n', name);
    }
  },
);

t.test('a program that ignores SIGTERM keeps the lock until it is killed', { skip: !isLinux }, async (t) => {
  const deaf = script('deaf', `trap '' TERM; echo $$ > ${pidsFile}; echo ready; while :; do sleep 0.2; done`);
  const holder = await hold(t, 'deaf', deaf);
  holder.kill('SIGTERM');
  t.equal((await kvctl('lock', 'deaf', '--try', '--', 'echo', 'mine')).code, 1, 'the lock is still held');
  t.equal((await kvctl('lock', 'deaf', '--', 'sh', listRunning)).stdout, 'mine\n');
});

t.test(
  'background processes of a program are terminated when it exits, but a daemon keeps running',
  { skip: !isLinux },
  async (t) => {
    const leaves = script('leaves', readFileSync(family, 'utf8').replace('wait; wait', 'exit 7'));
    rmSync(pidsFile, { force: true });
    const { code, stderr } = await kvctl('lock', 'left', '--', 'sh', leaves);
    t.equal(code, 7);
    t.match(stderr, /terminating its background processes \(process \d+\)\n$/);
    const { stdout } = await kvctl('lock', 'left', '--', 'sh', listRunning);
    const [, daemon] = /^(\d+) runs\nmine\n$/.exec(stdout) ?? [];
    t.ok(daemon, stdout);
    if (daemon !== undefined) process.kill(Number(daemon));
  },
);

t.test(
  'a program under a lock reads from the terminal, and handles Ctrl-C itself',
  { skip: !HAS_TERMINAL },
  async (t) => {
    const reads = script(
      'reads',
      // The script does not wait in `read`, because a shell runs its trap only after that.
      `trap 'heard=1; echo not yet' INT; echo ready; until [ "$heard" ]; do sleep 0.1; done
read a < /dev/tty; read b; echo "read $a$b"; exit 3`,
    );
    const terminal = onTerminal(t, [process.execPath, kvctlBin, 'lock', 'typed', '--', 'sh', reads], env);
    t.ok(await terminal.waitForOutput(/ready/));
    terminal.type('\u0003');
    t.ok(await terminal.waitForOutput(/not yet/));
    terminal.type('x\ry\r');
    t.ok(await terminal.waitForOutput(/read xy/));
    t.equal(await terminal.ended, 3);
  },
);

t.test(
  'Ctrl-Z suspends kvctl and its program, and if the lock is lost meanwhile they exit when resumed',
  { skip: !HAS_TERMINAL },
  async (t) => {
    const waits = script('waits', 'echo ready; sleep 600; true');
    const shell = onTerminal(t, ['sh', '-i'], env);
    t.ok(await shell.waitForOutput(/[#$] $/));
    shell.type(`${process.execPath} ${kvctlBin} lock stopped --ttl 4 -- sh ${waits}\r`);
    t.ok(await shell.waitForOutput(/ready\r\n/));
    shell.type('\u001a');
    t.ok(await shell.waitForOutput(/Stopped[\s\S]*[#$] $/), 'the shell has the terminal again');
    t.equal((await kvctl('lock', 'stopped', '--', 'echo', 'mine')).stdout, 'mine\n');
    shell.type('fg\r');
    t.ok(await shell.waitForOutput(/KVD_LOCK_LOST[\s\S]*[#$] $/));
    shell.type('exit 0\r');
    t.equal(await shell.ended, 0);
  },
);
