/** Runs HAProxy in front of replicas, as the guide configures it: it passes TLS through, and asks /readyz. */
import { spawn, spawnSync } from 'node:child_process';
import { once } from 'node:events';
import { writeFileSync } from 'node:fs';
import path from 'node:path';
import { freePorts } from '@kvd/processes';
import type { Test } from 'tap';

const env = { ...process.env, PATH: `${process.env['PATH']}:/usr/sbin` };

export const hasHaproxy = spawnSync('haproxy', ['-v'], { env }).status === 0;

/** Returns its address. It may not listen yet. `ca` has issued the replicas' certificates. */
export async function startHaproxy(
  t: Test,
  directory: string,
  replicas: readonly string[],
  ca: string,
): Promise<string> {
  const address = `127.0.0.1:${(await freePorts(1))[0]}`;
  const file = path.join(directory, 'haproxy.cfg');
  // It closes no connection to a replica that fails its check, so the clients have to notice. An EventSource cannot notice a frozen
  // one, and relies on the timeout.
  writeFileSync(
    file,
    `global
  maxconn 200
listen kvd
  mode tcp
  bind ${address}
  timeout connect 1s
  timeout client 5s
  timeout server 5s
  option redispatch
  option httpchk GET /readyz
  default-server check check-ssl ca-file ${ca} inter 500ms fall 1 rise 1
${replicas.map((replica, at) => `  server kvd${at + 1} ${replica}\n`).join('')}`,
  );
  const checked = spawnSync('haproxy', ['-c', '-f', file], { env, encoding: 'utf8' });
  if (checked.status !== 0) throw new Error(checked.stderr);
  const child = spawn('haproxy', ['-db', '-f', file], { env, stdio: 'ignore' });
  t.teardown(() => child.kill('SIGKILL') && once(child, 'close'));
  return address;
}
