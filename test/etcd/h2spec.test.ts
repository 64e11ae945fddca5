/** Runs h2spec, the HTTP/2 conformance suite, built with Go. The port of the etcd API must pass all of its tests. */
import { execFile, spawnSync } from 'node:child_process';
import { existsSync, mkdirSync } from 'node:fs';
import { homedir } from 'node:os';
import path from 'node:path';
import { promisify } from 'node:util';
import { test } from 'tap';
import { startCluster } from '../support/cluster.js';
import { freePorts } from '../support/ports.js';

const VERSION = 'v2.2.1+incompatible';
const BUILD_MS = 240_000;

/** Returns the path of the binary, or the reason why it is unavailable. */
function buildH2spec(): { readonly program: string } | { readonly missing: string } {
  const cache = process.env['XDG_CACHE_HOME'] ?? path.join(homedir(), '.cache');
  const dir = path.join(cache, 'kvd-test', `h2spec-${VERSION}`);
  const program = path.join(dir, 'h2spec');
  if (existsSync(program)) return { program };
  const env = { ...process.env, PATH: `${process.env['PATH']}:/usr/local/go/bin`, GOBIN: dir };
  const go = (...args: string[]) =>
    spawnSync('go', args, { cwd: dir, env, encoding: 'utf8', timeout: BUILD_MS });
  mkdirSync(dir, { recursive: true });
  if (go('version').status !== 0) return { missing: 'Go is not installed' };
  const { status, stderr } = go('install', `github.com/summerwind/h2spec/cmd/h2spec@${VERSION}`);
  return status === 0 ? { program } : { missing: `h2spec cannot be built here: ${stderr.slice(-300)}` };
}

const run = promisify(execFile);
const built = buildH2spec();
const skip = 'missing' in built ? built.missing : false;

test('the port of the etcd API conforms to HTTP/2 as specified in RFC 9113', { skip }, async (t) => {
  const program = 'program' in built ? built.program : '';
  const [port = 0] = await freePorts(1);
  const cluster = await startCluster({ replicas: 1, flags: ['--etcd', `127.0.0.1:${port}`] });
  t.teardown(() => cluster.close());
  const words = ['--strict', '--port', String(port), '--path', '/version', '--timeout', '5'];
  const { stdout } = await run(program, words).catch((error: { readonly stdout: string }) => error);
  t.match(stdout, /^146 tests, 146 passed, 0 skipped, 0 failed$/m, stdout.replace(/^.*Failures:/s, ''));
});
