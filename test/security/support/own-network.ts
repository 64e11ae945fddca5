/**
 * A test file that imports this runs again in a network namespace of its own, which has no route to anywhere. There,
 * 10.0.0.1 to 10.0.0.5 stand for other machines: a connection to one of them comes from that address, not from loopback.
 */
import { spawnSync } from 'node:child_process';
import { readFileSync } from 'node:fs';

const MARKER = 'TEST_HAS_OWN_NETWORK';
const SETUP = 'ip link set lo up; for n in 1 2 3 4 5; do ip address add 10.0.0.$n/32 dev lo; done; exec "$@"';
const UNSHARE = ['--map-root-user', '--net', 'sh', '-ec', SETUP, '-'];
const env = { ...process.env, PATH: `${process.env.PATH}:/usr/sbin`, [MARKER]: 'true' };

if (process.env[MARKER] === undefined && spawnSync('unshare', [...UNSHARE, 'true'], { env }).status === 0) {
  // The test runner rewrites process.argv.
  const self = readFileSync('/proc/self/cmdline', 'utf8').split('\0').slice(0, -1);
  process.exit(spawnSync('unshare', [...UNSHARE, ...self], { env, stdio: 'inherit' }).status ?? 1);
}

/** The options of a test that uses those addresses. Each test needs its own, because tap modifies them. */
export function inOwnNetwork(): { readonly skip: string | false } {
  return { skip: process.env[MARKER] === undefined && 'this machine allows no network namespaces' };
}
