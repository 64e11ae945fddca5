/**
 * Runs the examples of docs/examples/LANGUAGES.md as printed. Each section is one example: a block that begins with a file name in
 * a comment is saved as that file, and then the section's shell commands run. They install libraries from the registries.
 *
 * An example is skipped if its toolchain is missing. Those with etcd's Go and Java clients download and build for minutes,
 * so they run only in `npm run test:all`.
 */
import { execFile, execFileSync, spawnSync } from 'node:child_process';
import { existsSync, readFileSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { promisify } from 'node:util';
import t from 'tap';
import { root, startCluster } from '../support/cluster.js';
import { type CodeBlock, codeBlocksOf, expectedOutput, withAddresses } from './support/manual.js';
import { freePorts } from '../support/ports.js';
import { IS_FULL_RUN } from '../support/scale.js';

const PAGE = 'docs/examples/LANGUAGES.md';
/** The virtual environment is kept between runs. */
const VENV = path.join(root, 'node_modules/.cache/kvd-languages');
/** The tested releases, so that a new one cannot break the test. */
const PYTHON_CONSTRAINTS = 'openapi-python-client==0.29.1\netcd3==0.12.0\n';
const TOOLCHAINS: Readonly<Record<string, string>> = {
  python: 'python3',
  go: 'go',
  java: 'javac',
  xml: 'mvn',
};
const SLOW_COMMANDS = /^(go mod tidy|mvn )/m;
const TIMEOUT_MS = 900_000;
const PATH = [path.join(VENV, 'bin'), process.env.PATH, '/usr/local/go/bin'].join(path.delimiter);

const env = {
  ...process.env,
  PATH,
  PIP_REQUIRE_VIRTUALENV: '1',
  PIP_CONSTRAINT: 'constraints.txt',
  // Despite its name, 0 turns byte-compiling off, which shortens the installation.
  PIP_NO_COMPILE: '0',
};

t.setTimeout(TIMEOUT_MS);
const [etcdPort = 0] = await freePorts(1);
const cluster = await startCluster({ replicas: 1, flags: ['--etcd', `127.0.0.1:${etcdPort}`] });
t.teardown(() => cluster.close());

const blocks = codeBlocksOf(PAGE).filter(({ test }) => test !== undefined);
for (const section of readFileSync(path.join(root, PAGE), 'utf8').split(/^##+ /m)) {
  const example = blocks.splice(0, section.split('<!-- test: ').length - 1);
  if (example.length === 0) continue;
  const [title = ''] = section.split('\n', 1);
  t.test(title, { skip: skipReasonOf(example), timeout: TIMEOUT_MS }, async (t) => {
    const cwd = t.testdir({ 'constraints.txt': PYTHON_CONSTRAINTS });
    let script = '';
    for (const { language, code } of example) {
      const text = withAddresses(code, (id) => cluster.address(id)).replaceAll(
        /(?<=:|port=)2379\b/g,
        `${etcdPort}`,
      );
      const [, file = ''] = text.split(/\s/, 2);
      if (language === 'sh') script += text;
      else writeFileSync(path.join(cwd, file), text);
    }
    if (script.includes('pip install')) createVirtualEnvironment();
    // When its input is a socket, as here, bash reads ~/.bashrc, which may put another Python first on the PATH.
    const { stdout } = await promisify(execFile)('bash', ['--norc', '-ec', script], {
      cwd,
      env,
      timeout: TIMEOUT_MS,
    });
    t.match(stdout, expectedOutput(example.map(({ code }) => code)));
    t.notMatch(stdout, /Warning\(s\) encountered/, 'the generator understands the whole OpenAPI document');
  });
}

/** The first run lasts until a lease has expired that is twice as long as the claim. */
const SLOW_WORKFLOW = `
import time
def outlast_claim():
    base = "http://127.0.0.1:15000/v1"
    lease = json.load(urlopen(f"{base}/leases", b'{"ttlMs": 6000}'))["lease"]
    with suppress(OSError):
        while urlopen(f"{base}/leases/{lease}").read():
            time.sleep(0.1)
    return {17: (1.0, "tea")}
def slow(job):
    print(job.step("prices", outlast_claim))
    job.join(job.start("wait", "pause", timeout_ms=86_400_000, signal="go"))
post("slow", id="1", attempts=1)
work_once("slow", slow, ttl_ms=3000)
post("slow/1/signal", name="go")
print(work_once("slow", slow)["state"])
`;
const workerBlocks = codeBlocksOf(PAGE).filter(({ code }) => code.includes('def work_once'));

t.test(
  'the Python worker keeps its claim through a slow step, and replays the same value',
  { skip: skipReasonOf(workerBlocks) },
  async (t) => {
    const [worker = ''] = workerBlocks[0]?.code.split('def check_stock') ?? [];
    const program = withAddresses(worker + SLOW_WORKFLOW, (id) => cluster.address(id));
    const { stdout } = await promisify(execFile)('python3', ['-c', program], { env, timeout: TIMEOUT_MS });
    t.equal(stdout, `${"{'17': [1.0, 'tea']}\n".repeat(2)}done\n`);
  },
);

function skipReasonOf(example: readonly CodeBlock[]): string | false {
  if (!IS_FULL_RUN && example.some(({ code }) => SLOW_COMMANDS.test(code))) return 'only test:all runs it';
  for (const { language } of example) {
    const program = TOOLCHAINS[language];
    if (program !== undefined && spawnSync('which', [program], { env: { PATH } }).status !== 0)
      return `there is no ${program}`;
  }
  return false;
}

function createVirtualEnvironment(): void {
  if (!existsSync(path.join(VENV, 'bin/pip'))) execFileSync('python3', ['-m', 'venv', VENV]);
}
