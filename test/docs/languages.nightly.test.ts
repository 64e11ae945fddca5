/**
 * Runs the programs in docs/examples/languages, each with the commands that are indented in its opening comment. Those
 * install libraries from the registries. Also runs the Python workers that the manual prints.
 *
 * An example is skipped if its toolchain is missing. Those with etcd's Go and Java clients download and build for minutes,
 * so they run only in `npm run test:all`.
 */
import { execFile, execFileSync, spawnSync } from 'node:child_process';
import { existsSync, readdirSync, readFileSync } from 'node:fs';
import path from 'node:path';
import { promisify } from 'node:util';
import { freePorts } from '@kvd/processes';
import t from 'tap';
import { root, startCluster } from '../support/cluster.js';
import { codeBlocksOf, codeContaining, expectedOutput, withAddresses } from './support/manual.js';
import { IS_FULL_RUN } from '../support/scale.js';

const EXAMPLES = path.join(root, 'docs/examples/languages');
const WORKFLOW_PAGE = 'docs/examples/LANGUAGES.md';
const PAGES = ['docs/guide/OTHER-LANGUAGES.md', WORKFLOW_PAGE];
/** The virtual environment is kept between runs. */
const VENV = path.join(root, 'node_modules/.cache/kvd-languages');
/** The tested releases, so that a new one cannot break the test. */
const PYTHON_CONSTRAINTS = 'openapi-python-client==0.29.1\netcd3==0.12.0\n';
/** The program that must be installed, by the extension of an example. The other files are configuration. */
const TOOLCHAINS: Readonly<Record<string, string>> = { '.py': 'python3', '.go': 'go', '.java': 'javac' };
const COMMAND_IN_COMMENT = /(?<=^(?:#|\/\/)(?: {3}|\t)).*/gm;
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

const files = readdirSync(EXAMPLES, { withFileTypes: true })
  .filter((entry) => entry.isFile())
  .map(({ name }) => [name, withTestPorts(readFileSync(path.join(EXAMPLES, name), 'utf8'))] as const);
const configuration = Object.fromEntries(files.filter(([name]) => !(path.extname(name) in TOOLCHAINS)));

for (const [name, code] of files) {
  const toolchain = TOOLCHAINS[path.extname(name)];
  if (toolchain === undefined) continue;
  const script = code.match(COMMAND_IN_COMMENT)?.join('\n') ?? '';
  t.test(name, { skip: skipReasonOf(toolchain, script), timeout: TIMEOUT_MS }, async (t) => {
    t.match(script, name, 'its opening comment says how to run it');
    const cwd = t.testdir({ ...configuration, [name]: code, 'constraints.txt': PYTHON_CONSTRAINTS });
    if (script.includes('pip install')) createVirtualEnvironment();
    // When its input is a socket, as here, bash reads ~/.bashrc, which may put another Python first on the PATH.
    const { stdout } = await promisify(execFile)('bash', ['--norc', '-ec', script], {
      cwd,
      env,
      timeout: TIMEOUT_MS,
    });
    t.match(stdout, expectedOutput([code]));
    t.notMatch(stdout, /Warning\(s\) encountered/, 'the generator understands the whole OpenAPI document');
  });
}

for (const page of PAGES) {
  t.test(`the Python of ${page}`, { skip: skipReasonOf('python3') }, async (t) => {
    const blocks = codeBlocksOf(page).filter(({ language }) => language === 'python');
    t.ok(blocks.length > 0);
    for (const { code } of blocks) t.match(await runPython(code), expectedOutput([code]));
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

t.test(
  'the Python worker keeps its claim through a slow step, and replays the same value',
  { skip: skipReasonOf('python3') },
  async (t) => {
    const [worker = ''] = codeContaining(WORKFLOW_PAGE, 'def work_once').split('def check_stock');
    const stdout = await runPython(worker + SLOW_WORKFLOW);
    t.equal(stdout, `${"{'17': [1.0, 'tea']}\n".repeat(2)}done\n`);
  },
);

function withTestPorts(code: string): string {
  return withAddresses(code, (id) => cluster.address(id)).replaceAll(/(?<=:|port=)2379\b/g, `${etcdPort}`);
}

async function runPython(code: string): Promise<string> {
  const program = withTestPorts(code);
  const { stdout } = await promisify(execFile)('python3', ['-c', program], { env, timeout: TIMEOUT_MS });
  return stdout;
}

function skipReasonOf(toolchain: string, script = ''): string | false {
  if (!IS_FULL_RUN && SLOW_COMMANDS.test(script)) return 'only test:all runs it';
  const programs = script.includes('mvn ') ? [toolchain, 'mvn'] : [toolchain];
  const missing = programs.find((program) => spawnSync('which', [program], { env: { PATH } }).status !== 0);
  return missing === undefined ? false : `there is no ${missing}`;
}

function createVirtualEnvironment(): void {
  if (!existsSync(path.join(VENV, 'bin/pip'))) execFileSync('python3', ['-m', 'venv', VENV]);
}
