/**
 * Tests that every option of every command has an effect or is refused. The table below needs a row for each.
 * An option without one fails the test. Commands run in this process, on a real replica.
 */
/* oxlint-disable unicorn/no-thenable -- the `then` of a transaction in JSON is a list, which nobody awaits */
import { existsSync, readFileSync, writeFileSync } from 'node:fs';
import { createServer } from 'node:net';
import path from 'node:path';
import t, { type Test } from 'tap';
import { root, startCluster, type TestCluster } from '../../../../test/support/cluster.js';
import { COMMAND_NAMES } from '../src/cli/commands.js';
import type { GlobalOption } from '../src/cli/define/globals.js';
import { runCli } from '../src/cli/run-cli.js';
import { mayBeUnused, globalOptionsOf } from '../src/cli/usage-errors.js';
import { Context } from '../src/context.js';
import { exitCodeOf } from '../src/errors.js';
import { Output } from '../src/io/output.js';

interface Answer {
  readonly exitCode: number;
  readonly text: string;
}

/** How to observe an option's effect: in the output of the command itself, or of a follow-up command. */
interface Effect {
  readonly words: readonly string[];
  readonly option: readonly string[];
  readonly then?: readonly string[];
}

/** The test file that covers an option whose effect is slow to test. That file must mention the option. */
type Elsewhere = string;

const GLOBALS = [
  'endpoints',
  'tls-ca',
  'tls-cert',
  'tls-key',
  'insecure',
  'timeout',
  'consistency',
  'max-staleness',
  'principal',
  'reason',
  'hex',
  'base64',
] as const;
/** Options that every command uses, if only for errors. */
const EVERYWHERE = ['output', 'token-file', 'help', 'version'];

const APPLY_FAILURE = 'test/backup/apply-failure.nightly.test.ts';
const ARCHIVE = 'packages/tools/kvctl/test/archive.nightly.test.ts';
const BENCH = 'packages/tools/kvctl/test/bench.test.ts';
const CERT = 'packages/tools/kvctl/test/cert.test.ts';
const CLUSTER = 'test/kvctl/kvctl-cluster.nightly.test.ts';
const DRILL = 'packages/verify/drills/test/drill.test.ts';
const LOG_FILES = 'test/log/kvctl-files.nightly.test.ts';
const MEMBERS = 'test/membership/membership.nightly.test.ts';
const RECOVER = 'test/backup/recover.nightly.test.ts';
const ROLLBACK = 'test/upgrade/rollback.nightly.test.ts';
const SEED = 'packages/store/recovery/test/recover/recovery.nightly.test.ts';
const ERASURE = 'test/erasure/erasure-api.test.ts';
const ERASED_VALUES = 'test/erasure/erased-values.quick.test.ts';
const EMPTY_PREFIX = 'test/security/empty-prefix.test.ts';
const RESTORE_GUARDS = 'test/erasure/restore-guards.nightly.test.ts';
const RESTORE_ERASURES = 'packages/tools/kvctl/test/restore-erasures.test.ts';
const CLUSTER_SITES = 'test/sites/kvctl-cluster-sites.nightly.test.ts';
const KVCTL = 'test/kvctl/kvctl.nightly.test.ts';
const LOAD = 'test/kvctl/load.nightly.test.ts';
const QUEUE = 'test/jobs/queue.nightly.test.ts';
const REPAIRS = 'test/jobs/repair-conformance.test.ts';
const STATED_EFFECTS = 'test/jobs/workflows/stated-effects.test.ts';
const TOKENS = 'test/security/tokens.nightly.test.ts';
const WORKFLOWS = 'test/jobs/workflows/kvctl-workflows.nightly.test.ts';
const USERS = 'test/etcd/users.nightly.test.ts';

/**
 * The command-specific options. The fixture provides the keys o/1 to o/3, each written twice, the lease LEASE, and the
 * revision PAST between the two rounds of writes.
 */
const OWN: Readonly<Record<string, Effect | Elsewhere>> = {
  'put --lease': { words: ['put', 'x', '1'], option: ['--lease', 'LEASE'], then: ['get', 'x', '-o', 'json'] },
  'put --if-absent': { words: ['put', 'o/1', 'b'], option: ['--if-absent'] },
  'put --if-revision': { words: ['put', 'o/1', 'b'], option: ['--if-revision', '1'] },
  'put --ttl': { words: ['put', 'x', '1'], option: ['--ttl', '900'], then: ['get', 'x', '-o', 'json'] },
  'put --ttl-ms': {
    words: ['put', 'x', '1'],
    option: ['--ttl-ms', '900000'],
    then: ['get', 'x', '-o', 'json'],
  },
  'put --keep-lease': 'test/keys/data-model.test.ts',
  'get --revision': { words: ['get', 'o/1'], option: ['--revision', 'PAST'] },
  'get --at': 'test/keys/clocks.nightly.test.ts',
  'get --raw': { words: ['get', 'o/1'], option: ['--raw'] },
  'del --prefix': { words: ['del'], option: ['--prefix', 'none/'] },
  'del --if-revision': { words: ['del', 'x'], option: ['--if-revision', '1'] },
  'erase --prefix': ERASURE,
  'erasures --save': RESTORE_GUARDS,
  'erasures --forget-before': RESTORE_GUARDS,
  'load --skip-erased': RESTORE_GUARDS,
  'load --include-erased': RESTORE_GUARDS,
  ...Object.fromEntries(
    ['erase', 'queue erase', 'journal erase'].flatMap((name) => [
      [`${name} --dry-run`, ERASURE],
      [`${name} --wait`, ERASURE],
    ]),
  ),
  'explain --slot': { words: ['explain'], option: ['--slot', '1'] },
  'explain --revision': { words: ['explain'], option: ['--revision', '1'] },
  'explain --operation': { words: ['explain'], option: ['--operation', '1.1'] },
  'scan --from': { words: ['scan', 'o/'], option: ['--from', 'o/2'] },
  'scan --to': { words: ['scan', 'o/'], option: ['--to', 'o/2'] },
  'scan --limit': { words: ['scan', 'o/'], option: ['--limit', '1'] },
  'scan --reverse': { words: ['scan', 'o/'], option: ['--reverse'] },
  'scan --revision': { words: ['scan', 'o/'], option: ['--revision', 'PAST'] },
  'scan --at': 'test/keys/clocks.nightly.test.ts',
  'scan --keys-only': { words: ['scan', 'o/'], option: ['--keys-only'] },
  'scan --count': { words: ['scan', 'o/'], option: ['--count'] },
  'search --prefix': { words: ['search', 'o'], option: ['--prefix', 'o/3'] },
  'search --keys': { words: ['search', 'new'], option: ['--keys'] },
  'search --values': { words: ['search', 'o/'], option: ['--values'] },
  'search --ignore-case': { words: ['search', 'O/'], option: ['--ignore-case'] },
  'search --limit': { words: ['search', 'o/'], option: ['--limit', '1'] },
  'watch --prefix': { words: ['watch', '--from-revision', '1', '--limit', '1'], option: ['--prefix', 'o/3'] },
  'watch --from': { words: ['watch', '--from-revision', '1', '--limit', '1'], option: ['--from', 'o/3'] },
  'watch --to': { words: ['watch', '--from-revision', 'PAST', '--limit', '1'], option: ['--to', 'o/2'] },
  'watch --from-revision': {
    words: ['watch', 'o/1', '--limit', '1', '--from-revision', '1'],
    option: ['--from-revision', 'PAST'],
  },
  'watch --previous': {
    words: ['watch', 'o/1', '--limit', '1', '--from-revision', 'PAST', '-o', 'json'],
    option: ['--previous'],
  },
  'watch --limit': {
    words: ['watch', 'o/1', '--from-revision', '1', '--limit', '1'],
    option: ['--limit', '2'],
  },
  'watch --keep-going': 'test/kvctl/kvctl-data.nightly.test.ts',
  'journal read --from': { words: ['journal', 'read', 'j'], option: ['--from', '2'] },
  'journal read --follow': 'test/coordination/journals.test.ts',
  'journal read --limit': { words: ['journal', 'read', 'j'], option: ['--limit', '1'] },
  'journal read --details': { words: ['journal', 'read', 'j'], option: ['--details'] },
  'queue add --id': { words: ['queue', 'add', 'q', 'x'], option: ['--id', 'mine'] },
  'queue add --delay': QUEUE,
  'queue add --attempts': QUEUE,
  'queue add --backoff': QUEUE,
  'queue add --priority': QUEUE,
  'queue add --attempt-timeout': QUEUE,
  'queue add --keep': QUEUE,
  'queue add --jitter': 'test/jobs/conformance.test.ts',
  'queue add --keep-failed': 'test/jobs/conformance.test.ts',
  'queue schedule --jitter': 'test/jobs/conformance.test.ts',
  'queue schedule --keep-failed': 'test/jobs/conformance.test.ts',
  'queue clear --state': 'test/jobs/support/drivers.ts',
  'queue clear --all': 'test/jobs/support/drivers.ts',
  'queue add --group': WORKFLOWS,
  'queue add --max-backoff': WORKFLOWS,
  'queue schedule --group': WORKFLOWS,
  'queue schedule --max-backoff': WORKFLOWS,
  'queue concurrency --total': WORKFLOWS,
  'queue concurrency --per-group': WORKFLOWS,
  'queue work --permanent-exit-code': WORKFLOWS,
  'queue work --workflow': WORKFLOWS,
  'queue list --state': QUEUE,
  'queue retry --all': QUEUE,
  'queue retry --from': WORKFLOWS,
  'queue retry --force': REPAIRS,
  'queue retry --revoke': REPAIRS,
  'queue retry --undone': REPAIRS,
  'queue retry --standing': REPAIRS,
  'queue cancel --force': STATED_EFFECTS,
  'queue clear --force': STATED_EFFECTS,
  'queue drop --force': STATED_EFFECTS,
  'queue failed --canceled': 'test/jobs/support/operators.ts',
  'queue erase --force': 'test/jobs/workflows/hidden-effects.test.ts',
  'queue schedule --time-zone': QUEUE,
  'queue schedule --attempts': QUEUE,
  'queue schedule --backoff': QUEUE,
  'queue schedule --priority': QUEUE,
  'queue schedule --attempt-timeout': QUEUE,
  'queue schedule --keep': QUEUE,
  'queue work --concurrency': QUEUE,
  'queue work --ttl': QUEUE,
  'queue work --limit': QUEUE,
  'journal trim --before': { words: ['journal', 'trim', 'j'], option: ['--before', '1'] },
  'journal trim --keep-entries': { words: ['journal', 'trim', 'j'], option: ['--keep-entries', '9'] },
  'journal trim --keep-hours': { words: ['journal', 'trim', 'j'], option: ['--keep-hours', '9'] },
  'lock --ttl': 'test/kvctl/kvctl-data.nightly.test.ts',
  'lock --try': 'test/kvctl/kvctl-data.nightly.test.ts',
  'elect --ttl': 'test/kvctl/kvctl-data.nightly.test.ts',
  'elect --observe': 'test/kvctl/kvctl-data.nightly.test.ts',
  'log --prefix': { words: ['log'], option: ['--prefix', 'o/1'] },
  'log --from-revision': { words: ['log', 'o/1'], option: ['--from-revision', 'PAST'] },
  'log --since': 'test/keys/clocks.nightly.test.ts',
  'log submit --id': 'test/log/client-port.test.ts',
  'log entries --from': 'test/log/client-port.test.ts',
  'log entries --to-end': 'test/log/client-port.test.ts',
  'log entries --unknown-outcomes': 'test/log/client-port.test.ts',
  'log events --from': 'test/log/events.test.ts',
  'log events --to-end': 'test/log/events.test.ts',
  'log --limit': { words: ['log', 'o/1'], option: ['--limit', '1'] },
  'log --last': { words: ['log', 'o/1'], option: ['--last', '1'] },
  'blame --all': { words: ['blame', 'o/1'], option: ['--all'] },
  'outcome --idempotency-key': { words: ['outcome'], option: ['--idempotency-key', 'none'] },
  'restore-keys --key': { words: ['restore-keys', '--revision', 'PAST'], option: ['--key', 'o/1'] },
  'restore-keys --revision': { words: ['restore-keys', 'none/'], option: ['--revision', 'PAST'] },
  'restore-keys --dry-run': { words: ['restore-keys', 'o/2', '--revision', 'PAST'], option: ['--dry-run'] },
  'restore-keys --if-unchanged-since': {
    words: ['restore-keys', 'o/3', '--revision', 'PAST', '--dry-run'],
    option: ['--if-unchanged-since', 'PAST'],
  },
  ...Object.fromEntries(
    ['archive', 'backup', 'at', 'scratch'].map((name) => [
      `restore-keys --${name}`,
      'test/backup/archive.nightly.test.ts',
    ]),
  ),
  'restore-keys --in-parts': {
    words: ['restore-keys', 'none/', '--revision', 'PAST', '-o', 'json'],
    option: ['--in-parts'],
  },
  'compact --keep-revisions': { words: ['compact'], option: ['--keep-revisions', '9000'] },
  'compact --keep-ms': { words: ['compact'], option: ['--keep-ms', '9000000'] },
  'compact --keep-hours': { words: ['compact'], option: ['--keep-hours', '9'] },
  'compact --keep-default': { words: ['compact'], option: ['--keep-default'] },
  'run --repeat': { words: ['run', 'READS'], option: ['--repeat', '2'] },
  'run --concurrency': { words: ['run', 'READS'], option: ['--concurrency', '2'] },
  'run --keep-going': { words: ['run', 'SCRIPT'], option: ['--keep-going'] },
  'load --format': 'packages/tools/kvctl/test/load.test.ts',
  'load --under': LOAD,
  'load --lease': LOAD,
  'load --from-line': LOAD,
  ...Object.fromEntries(
    ['from', 'prefix', 'delete', 'from-user', 'from-ca', 'from-cert', 'from-key'].map((name) => [
      `load --${name}`,
      'packages/tools/kvctl/test/load-etcd.test.ts',
    ]),
  ),
  'member plan --learner': 'packages/tools/kvctl/test/member.test.ts',
  'member plan --force': MEMBERS,
  'member add --learner': MEMBERS,
  ...Object.fromEntries(
    [
      'add',
      'remove',
      'promote',
      'demote',
      'replace',
      'readmit',
      'quorum',
      'move-leader',
      'prefer-leader',
    ].flatMap((change) => [
      [`member ${change} --force`, MEMBERS],
      [`member ${change} --wait`, MEMBERS],
    ]),
  ),
  'upgrade finalize --dry-run': ROLLBACK,
  'upgrade finalize --wait': ROLLBACK,
  'snapshot save --overwrite': { words: ['snapshot', 'save', 'EXISTING'], option: ['--overwrite'] },
  'snapshot restore --data': 'packages/tools/kvctl/test/snapshot.test.ts',
  'snapshot restore --peers': 'packages/tools/kvctl/test/snapshot.test.ts',
  'snapshot restore --revision-step': 'packages/tools/kvctl/test/snapshot.test.ts',
  'snapshot restore --scratch': RESTORE_ERASURES,
  ...Object.fromEntries(
    ['restore-keys', 'snapshot status', 'snapshot restore', 'archive restore'].map((name) => [
      `${name} --erasures`,
      RESTORE_ERASURES,
    ]),
  ),
  'snapshot restore --id': LOG_FILES,
  'inspect --entries': LOG_FILES,
  'inspect --from': LOG_FILES,
  'inspect --scratch': LOG_FILES,
  'recover apply --erasures': RESTORE_ERASURES,
  ...Object.fromEntries(
    ['erase', 'erase-queue', 'erase-journal'].flatMap((name) => [
      [`token create --${name}`, ERASED_VALUES],
      [`token update --${name}`, ERASED_VALUES],
    ]),
  ),
  'archive run --keep': ARCHIVE,
  'archive run --purge-within': 'test/erasure/archive-purge.nightly.test.ts',
  'archive run --metrics': ARCHIVE,
  ...Object.fromEntries(
    ['at', 'revision', 'scratch', 'data', 'peers', 'revision-step'].map((name) => [
      `archive restore --${name}`,
      ARCHIVE,
    ]),
  ),
  ...Object.fromEntries(
    ['dir', 'hosts', 'also', 'client', 'days', 'overwrite'].map((name) => [`cert create --${name}`, CERT]),
  ),
  'auth recover --data': TOKENS,
  'token create --all-keys': EMPTY_PREFIX,
  'token update --all-keys': EMPTY_PREFIX,
  'cluster up --secure': 'test/security/secure.test.ts',
  'cluster up --etcd': 'test/etcd/etcdctl.test.ts',
  'cert renew --dir': CERT,
  'cert renew --days': CERT,
  ...Object.fromEntries(
    ['read', 'write', 'admin', 'ttl', 'rate', 'rate-bytes', 'max-keys', 'max-bytes'].flatMap((name) => [
      [`token create --${name}`, TOKENS],
      [`token update --${name}`, TOKENS],
    ]),
  ),
  ...Object.fromEntries(
    ['range', 'role', 'write-only'].flatMap((name) => [
      [`token create --${name}`, USERS],
      [`token update --${name}`, USERS],
    ]),
  ),
  'chaos show --replica': { words: ['chaos', 'show'], option: ['--replica', '7'] },
  'chaos campaign --replica': { words: ['chaos', 'campaign'], option: ['--replica', '1'] },
  'chaos set --replica': { words: ['chaos', 'set', '--off'], option: ['--replica', '1'] },
  'chaos set --off': KVCTL,
  'chaos set --fail-rate': KVCTL,
  'chaos set --interval-ms': KVCTL,
  'chaos set --roles': KVCTL,
  'chaos set --down-ms': {
    words: ['chaos', 'set', '--replica', '1', '--off', '-o', 'json'],
    option: ['--down-ms', '77'],
  },
  ...Object.fromEntries(
    COMMAND_NAMES.filter((name) => name.startsWith('cluster ')).map((name) => [`${name} --dir`, CLUSTER]),
  ),
  'cluster up --replicas': CLUSTER,
  'cluster up --port': CLUSTER,
  'cluster up --sites': CLUSTER_SITES,
  'cluster up --rtt': CLUSTER_SITES,
  'cluster add --site': CLUSTER_SITES,
  'cluster add --witness': MEMBERS,
  ...Object.fromEntries(
    ['replicas', 'seed', 'duration', 'clients', 'report'].map((name) => [`drill run --${name}`, DRILL]),
  ),
  ...Object.fromEntries(
    'rate connections in-flight value-size keys duration count warm-up seed reads watchers keep'
      .split(' ')
      .map((name) => [`bench --${name}`, BENCH]),
  ),
  'check --format': 'packages/tools/kvctl/test/check.test.ts',
  'check --report': 'packages/tools/kvctl/test/check.test.ts',
  'check --time-limit': 'packages/tools/kvctl/test/check.test.ts',
  'recover plan --scratch': { words: ['recover', 'plan', 'DATA'], option: ['--scratch', '/does/not/exist'] },
  'recover apply --scratch': {
    words: ['recover', 'apply', 'DATA', '--data', 'SCRIPT.recovered', '--peers', '1=127.0.0.1:1'],
    option: ['--scratch', '/does/not/exist'],
  },
  'recover plan --skip': APPLY_FAILURE,
  'recover apply --skip': APPLY_FAILURE,
  'recover apply --delete-key': APPLY_FAILURE,
  'recover apply --data': RECOVER,
  'recover apply --peers': RECOVER,
  'recover apply --revision-step': SEED,
  'recover apply --accept-loss': RECOVER,
};

/** Strips the parts of the output that vary from run to run. */
function steady({ exitCode, text }: Answer): string {
  return `${exitCode} ${text.replaceAll(/revision \d+|"revision":\d+|[\d.]+ m?s\b|"ms":[\d.]+|token \d+/g, '')}`;
}

/** The name of an option in tests that do not use the command line. */
const camelCase = (name: string) => name.replaceAll(/-(\w)/g, (_, letter: string) => letter.toUpperCase());

/**
 * A working command line for each command that has global options. KEY stands for o/1 in the encoding of the
 * test.
 */
const WORKING: Readonly<Record<string, readonly string[]>> = {
  put: ['put', 'KEY', 'VALUE'],
  get: ['get', 'KEY'],
  del: ['del', 'KEY'],
  scan: ['scan', 'KEY'],
  search: ['search', 'KEY'],
  txn: ['txn', 'TXN'],
  watch: ['watch', 'KEY', '--from-revision', '1', '--limit', '1'],
  'lease grant': ['lease', 'grant', '60'],
  'lease revoke': ['lease', 'revoke', 'LEASE'],
  'lease keep-alive': ['lease', 'keep-alive', 'LEASE'],
  'lease show': ['lease', 'show', 'LEASE'],
  'lease list': ['lease', 'list'],
  'journal append': ['journal', 'append', 'j', 'VALUE'],
  'journal read': ['journal', 'read', 'j'],
  'journal trim': ['journal', 'trim', 'j', '--before', '9000'],
  'journal list': ['journal', 'list'],
  'queue add': ['queue', 'add', 'p', 'VALUE'],
  'queue work': ['queue', 'work', 'q', '--limit', '1', '--', 'false'],
  'queue status': ['queue', 'status', 'q'],
  'queue failed': ['queue', 'failed', 'f'],
  'queue retry': ['queue', 'retry', 'f', 'ID'],
  'queue drop': ['queue', 'drop', 'f', 'ID'],
  'queue clear': ['queue', 'clear', 'cleared', '--all'],
  'queue list': ['queue', 'list', 'q'],
  'queue show': ['queue', 'show', 'f', 'ID'],
  'queue history': ['queue', 'history', 'd', 'later'],
  'queue cancel': ['queue', 'cancel', 'f', 'ID'],
  'queue request-cancel': ['queue', 'request-cancel', 'd', 'later'],
  'queue signal': ['queue', 'signal', 'd', 'later', 'go', 'VALUE'],
  'queue run-now': ['queue', 'run-now', 'd', 'later'],
  'queue concurrency': ['queue', 'concurrency', 'f', '--total', '1'],
  'queue pause': ['queue', 'pause', 'f'],
  'queue resume': ['queue', 'resume', 'f'],
  'queue limit': ['queue', 'limit', 'f', '1/1'],
  'queue schedule': ['queue', 'schedule', 'f', 's', '0 7 * * *', '1'],
  'queue schedules': ['queue', 'schedules', 'f'],
  'queue unschedule': ['queue', 'unschedule', 'f', 's'],
  lock: ['lock', 'KEY', '--', 'true'],
  elect: ['elect', 'KEY', 'VALUE', '--', 'true'],
  log: ['log', 'KEY'],
  blame: ['blame', 'KEY'],
  outcome: ['outcome', '1.1'],
  'restore-keys': ['restore-keys', 'KEY', '--revision', 'PAST'],
  compact: ['compact', '--keep-revisions', '9000'],
  run: ['run', 'OPERATIONS'],
  load: ['load', 'ENTRIES'],
  dump: ['dump', 'KEY'],
  status: ['status'],
  'member list': ['member', 'list'],
  'member plan': ['member', 'plan'],
  'member quorum': ['member', 'quorum', 'majority'],
  'upgrade status': ['upgrade', 'status'],
  'upgrade finalize': ['upgrade', 'finalize'],
  'snapshot save': ['snapshot', 'save', 'SCRIPT.backup', '--overwrite'],
  chaos: ['chaos'],
  'chaos show': ['chaos', 'show'],
  'chaos set': ['chaos', 'set', '--replica', '1', '--off'],
  'chaos campaign': ['chaos', 'campaign', '--replica', '1'],
};

class Bed {
  readonly #places = new Map<string, string>();

  constructor(readonly cluster: TestCluster) {}

  /** Sets the value of the placeholder `name` in the tables. */
  place(name: string, value: string): void {
    this.#places.set(name, value);
  }

  file(name: string, text: string): void {
    const file = path.join(this.cluster.dir, name.toLowerCase());
    writeFileSync(file, text);
    this.place(name, file);
  }

  /** Runs kvctl in this process, and returns its exit code and output. */
  async run(words: readonly string[]): Promise<Answer> {
    let text = '';
    const stream = { write: (chunk: string | Uint8Array) => (text += Buffer.from(chunk).toString()) };
    const sink = stream as unknown as NodeJS.WriteStream;
    const named = words.map((word) => {
      const [, name = '', rest = ''] = /^([A-Z]+)(\..*)?$/.exec(word) ?? [];
      return this.#places.has(name) ? `${this.#places.get(name)}${rest}` : word;
    });
    let exitCode = 0;
    try {
      exitCode = await runCli(
        named,
        (args) => new Context(args, undefined, new Output(args.output, sink, sink)),
      );
    } catch (error) {
      exitCode = exitCodeOf(error);
      text += error instanceof Error ? error.message : '';
    }
    return { exitCode, text };
  }
}

async function setUp(t: Test, replicas = 1): Promise<Bed> {
  const cluster = await startCluster({ replicas });
  t.teardown(() => cluster.close());
  t.intercept(process, 'env', { value: { ...process.env, KVCTL_ENDPOINTS: cluster.address(1) } });
  const bed = new Bed(cluster);
  const client = await cluster.connect();
  for (const key of ['o/1', 'o/2', 'o/3']) await client.put(key, 'old');
  bed.place('PAST', String(await client.revision()));
  for (const key of ['o/1', 'o/2', 'o/3']) await client.put(key, 'new');
  bed.place('LEASE', String((await client.lease.grant({ ttlMs: 600_000 })).id));
  await client.journal('j').appendAll(['1', '2']);
  await client.queue('q').add('it fails, and is always there', { attempts: 1_000, backoffMs: 0 });
  await client.queue('d').add(null, { id: 'later', delayMs: 3_600_000 });
  await client.close();
  bed.file('SCRIPT', 'GET o/1\nEXPECT none\nGET o/2\n');
  bed.file('READS', 'GET o/2\n');
  bed.file('EXISTING', 'not to be lost');
  bed.place('DATA', cluster.dataDir(1));
  return bed;
}

/** Returns the options that completion offers for `kvctl COMMAND`. */
async function offered(t: Test, command: string): Promise<string[]> {
  const log = t.capture(console, 'log');
  await runCli(['--get-yargs-completions', 'kvctl', ...command.split(' '), '-']);
  const lines = log().flatMap(({ args }) => args.map(String));
  log.restore();
  return lines.flatMap((line) => (line.startsWith('--') ? [line.slice(2)] : []));
}

t.test('every option has a row in the table', async (t) => {
  const found: string[] = [];
  for (const command of COMMAND_NAMES) {
    const names = await offered(t, command);
    const own = names.filter((name) => ![...GLOBALS, ...EVERYWHERE].includes(name));
    found.push(...own.map((name) => `${command} --${name}`));
    const globals = names.filter((name) => (GLOBALS as readonly string[]).includes(name));
    if (command !== 'completion') t.same(globals.sort(), [...globalOptionsOf(command)].sort(), command);
  }
  t.same(Object.keys(OWN).sort(), found.sort());
});

t.test('every option of a command has an effect, here or in the test that its row names', async (t) => {
  const bed = await setUp(t);
  for (const [name, row] of Object.entries(OWN)) {
    if (typeof row === 'string') {
      const option = name.slice(name.indexOf('--') + 2);
      const file = path.join(root, row);
      const text = existsSync(file) ? readFileSync(file, 'utf8') : '';
      t.ok(text.includes(`--${option}`) || text.includes(camelCase(option)), `${name}: ${row} names it`);
      continue;
    }
    const { words, option, then } = row;
    const end = words.indexOf('--');
    const all = end < 0 ? [...words, ...option] : [...words.slice(0, end), ...option, ...words.slice(end)];
    const answers: string[] = [];
    for (const typed of [words, all]) {
      const answer = await bed.run(typed);
      const after = then === undefined ? '' : (await bed.run(then)).text;
      answers.push(`${steady(answer)} ${after}`);
    }
    t.not(answers[0], answers[1], `${all.join(' ')}: ${answers[1]?.slice(0, 200)}`);
    t.notMatch(answers[1], /unknown option|unexpected argument/);
  }
});

t.test(
  'a global option has an effect, is refused, or is a setting that may precede any command',
  async (t) => {
    const bed = await setUp(t);
    const silent = createServer((socket) => socket.on('error', () => undefined).resume());
    t.teardown(() => silent.close());
    await new Promise<void>((resolve) => silent.listen(0, '127.0.0.1', resolve));
    const { port } = silent.address() as { port: number };
    const values: Record<GlobalOption, readonly string[]> = {
      endpoints: ['--endpoints', `127.0.0.1:${port}`],
      'tls-ca': ['--tls-ca', '/does/not/exist'],
      'tls-cert': ['--tls-cert', '/does/not/exist'],
      'tls-key': ['--tls-key', '/does/not/exist'],
      // test/security/protected-mode.test.ts covers its effect.
      insecure: ['--insecure'],
      timeout: ['--timeout', '60'],
      consistency: ['--consistency', 'stale'],
      'max-staleness': ['--max-staleness', '500'],
      principal: ['--principal', 'ada'],
      reason: ['--reason', 'because'],
      hex: ['--hex'],
      base64: ['--base64'],
    };
    const encodings = { text: 'utf8', hex: 'hex', base64: 'base64' } as const;
    /** Writes the key and the value in `encoding`, alone and in files. */
    const write = (encoding: keyof typeof encodings) => {
      const [key = '', value = ''] = ['o/1', 'v'].map((text) =>
        Buffer.from(text).toString(encodings[encoding]),
      );
      bed.place('KEY', key);
      bed.place('VALUE', value);
      bed.file('TXN', JSON.stringify({ then: [{ put: { key, value } }] }));
      bed.file('OPERATIONS', `PUT ${key} ${value}\n`);
      bed.file('ENTRIES', JSON.stringify({ key, value }));
    };
    for (const command of COMMAND_NAMES) {
      const words = WORKING[command] ?? [];
      for (const name of GLOBALS) {
        const shown = `${command} --${name}`;
        if (!globalOptionsOf(command).includes(name)) {
          if (mayBeUnused(name, command)) continue;
          const needed = words.length > 0 ? words : [...command.split(' '), ...(NEEDED[command] ?? [])];
          const { exitCode, text } = await bed.run([...values[name], ...needed]);
          t.equal(exitCode, 2, shown);
          t.match(text, `--${name} has no effect: kvctl ${command}`);
          continue;
        }
        if (words.length === 0) continue;
        write('text');
        // The `del` command ran earlier and deleted the key.
        if (command === 'search') await bed.run(['put', 'KEY', 'VALUE']);
        if (name === 'hex' || name === 'base64') {
          const plain = await bed.run(words);
          write(name);
          if (command === 'outcome') continue;
          const encoded = await bed.run([...values[name], ...words]);
          t.equal(encoded.exitCode, 0, `${shown}: ${encoded.text}`);
          if (!['del', 'restore-keys', 'run', 'journal append', 'queue add'].includes(command))
            t.equal(steady(encoded), steady(plain), shown);
        } else if (name.startsWith('tls-')) {
          // test/security/tls.nightly.test.ts covers valid files.
          const { exitCode, text } = await bed.run([...values[name], ...words]);
          t.equal(exitCode, 2, `${shown}: ${text}`);
          t.match(text, `--${name}: `, shown);
        } else if (name === 'endpoints' || name === 'timeout') {
          const { exitCode, text } = await bed.run([...values.endpoints, ...values.timeout, ...words]);
          t.ok(exitCode >= 3, `${shown}: ${exitCode} ${text}`);
          // `snapshot save` allows a replica three times the timeout, plus one second to start.
          t.match(text, /\b(5\d|60|1180) ms|no leader can be reached|^$/, shown);
        } else if (name === 'principal' || name === 'reason') {
          // These commands succeed only once.
          if (['lease revoke', 'queue retry', 'queue drop', 'queue cancel'].includes(command)) continue;
          if (command === 'queue run-now' || command === 'queue request-cancel') {
            await bed.run(['queue', 'cancel', 'd', 'later']);
            await bed.run(['queue', 'add', 'd', '1', '--id', 'later', '--delay', '3600']);
          }
          if (command === 'queue clear') await bed.run(['queue', 'add', 'cleared', '1']);
          if (command === 'queue resume') await bed.run(['queue', 'pause', 'f']);
          if (command === 'queue unschedule') await bed.run(WORKING['queue schedule'] ?? []);
          if (command === 'del' || command === 'restore-keys') await bed.run(['put', 'KEY', 'VALUE']);
          if (command === 'journal trim') await bed.run(['journal', 'append', 'j', 'VALUE']);
          await bed.run([...values[name], ...words]);
          const { text } = await bed.run(['log', '--last', '3', '-o', 'json']);
          const prefix = command === 'queue clear' && name === 'reason' ? 'the job was cancelled: ' : '';
          t.match(text, `"${name}":"${prefix}${values[name][1]}"`, shown);
        }
      }
    }
  },
);

/** The operands that each command requires. */
const NEEDED: Readonly<Record<string, readonly string[]>> = {
  'log submit': ['1'],
  'log query': ['name'],
  erase: ['none'],
  'queue erase': ['q', 'none'],
  'queue clear': ['q'],
  'journal erase': ['j', '1'],
  'cluster kill': ['1'],
  'cluster pause': ['1'],
  'cluster resume': ['1'],
  'cluster restart': ['1'],
  'cluster wipe': ['1'],
  'cluster cut-off': ['1'],
  'cluster reconnect': ['1'],
  'cluster kill-role': ['1', 'acceptor'],
  'cluster restore-role': ['1', 'acceptor'],
  'cluster slow-disk': ['1', '0'],
  'member add': ['7'],
  'member remove': ['7'],
  'member promote': ['7'],
  'member demote': ['7'],
  'member replace': ['7', '8'],
  'member readmit': ['7'],
  'snapshot status': ['SCRIPT'],
  'snapshot restore': ['SCRIPT', '--data', 'SCRIPT', '--peers', '1=127.0.0.1:1'],
  'archive run': ['SCRIPT'],
  'archive status': ['SCRIPT'],
  'archive check': ['SCRIPT'],
  'archive restore': ['SCRIPT', '--data', 'SCRIPT', '--peers', '1=127.0.0.1:1'],
  'auth recover': ['--data', 'DATA'],
  'token create': ['none', '--admin'],
  'token update': ['none', '--admin'],
  'token rotate': ['none'],
  'token revoke': ['none'],
  'cert create': ['--dir', 'DATA', '--hosts', 'a'],
  'cert renew': ['--dir', 'DATA'],
  'cert show': ['SCRIPT'],
  'drill run': ['none'],
  bench: ['put'],
  check: ['SCRIPT'],
  inspect: ['SCRIPT'],
  'recover plan': ['DATA'],
  'recover apply': ['DATA', '--data', 'SCRIPT', '--peers', '1=127.0.0.1:1'],
};

t.test('stale reads need no majority, unless their bound cannot be met', async (t) => {
  const bed = await setUp(t, 2);
  await bed.cluster.waitSameState();
  await bed.cluster.kill(2);
  bed.place('KEY', 'o/1');
  bed.file('OPERATIONS', 'GET o/1\n');
  const reads = COMMAND_NAMES.filter((name) => globalOptionsOf(name).includes('consistency'));
  for (const command of reads) {
    // `bench` would show the difference only in its measurements, and `shell` reads stdin.
    if (command === 'bench' || command === 'shell') continue;
    const words = [
      '--timeout',
      '400',
      ...(command === 'elect' ? ['elect', 'none'] : (WORKING[command] ?? [])),
    ];
    const [fresh, bounded] = [await bed.run(words), await bed.run([...words, '--max-staleness', '1'])];
    t.ok(bounded.exitCode >= 3, `${command} --max-staleness 1: ${bounded.exitCode} ${bounded.text}`);
    t.ok(fresh.exitCode >= 3, `${command}: ${fresh.exitCode} ${fresh.text}`);
    const stale = await bed.run([...words, '--consistency', 'stale']);
    t.ok(stale.exitCode <= 1, `${command} --consistency stale: ${stale.exitCode} ${stale.text}`);
  }
});
