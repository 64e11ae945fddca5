/** Runs h2spec, the HTTP/2 conformance suite, built with Go. The port of the etcd API must pass all of its tests. */
import { execFile } from 'node:child_process';
import { promisify } from 'node:util';
import { freePorts } from '@kvd/processes';
import { test } from 'tap';
import { startCluster } from '../support/cluster.js';
import { goProgram, NO_GO } from './support/go.js';

const VERSION = 'v2.2.1+incompatible';
const run = promisify(execFile);

test('the port of the etcd API conforms to HTTP/2 as specified in RFC 9113', { skip: NO_GO }, async (t) => {
  const program = goProgram('h2spec', [`github.com/summerwind/h2spec/cmd/h2spec@${VERSION}`]);
  const [port = 0] = await freePorts(1);
  const cluster = await startCluster({ replicas: 1, flags: ['--etcd', `127.0.0.1:${port}`] });
  t.teardown(() => cluster.close());
  const words = ['--strict', '--port', String(port), '--path', '/version', '--timeout', '5'];
  const { stdout } = await run(program, words).catch((error: { readonly stdout: string }) => error);
  t.match(stdout, /^146 tests, 146 passed, 0 skipped, 0 failed$/m, stdout.replace(/^.*Failures:/s, ''));
});
