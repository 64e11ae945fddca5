/**
 * A real cluster loses the disks of a majority under load, and `kvctl recover` builds a new cluster from the remaining
 * directories. The clients record every acknowledged write. Any that is missing afterwards must be among those that the
 * plan warned of.
 */
import { connect, type KvdClient, KvdError } from '@kvd/client';
import { spawn } from 'node:child_process';
import { createHash, randomBytes } from 'node:crypto';
import { once } from 'node:events';
import { readdirSync, readFileSync, statSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { freePorts } from '@kvd/processes';
import { type Test, test } from 'tap';
import { shellScriptOf } from '../docs/support/manual.js';
import { kvctlBin, kvdBin, runProgram, startCluster, TestCluster } from '../support/cluster.js';
import { pick, seededRandom, testSeed } from '../support/random.js';
import { letRun } from '../support/writers.js';

const ROUNDS = 2;
const WRITERS = 6;
/**
 * The number of writes to acknowledge while the replicas that will survive are paused. A few of these writes may still
 * have reached those replicas.
 */
const WRITES_WITHOUT_SURVIVORS = 40;

interface Plan {
  readonly nothingLost: boolean;
  readonly knownThrough: number;
  readonly safeThroughRevision: number;
  readonly mayBeMissing: { readonly firstSlot: number; readonly lastSlot: number | null } | null;
  readonly outOfReach: unknown;
  readonly lost: number;
  readonly quorum: number;
  readonly directories: readonly {
    readonly replica: number;
    readonly chosenThrough: number;
    readonly logDamage: string | null;
  }[];
  readonly slots: readonly {
    readonly kept: boolean;
    readonly commands: readonly { readonly keys: readonly { readonly key?: string }[] }[];
  }[];
  readonly salvaged: { readonly lostKeys: readonly { readonly key?: string }[] } | null;
  readonly recovered: { readonly revision: number; readonly slot: number; readonly contentHash: string };
}

/** Clients that put new keys, each once, and record the outcomes. */
class NotingWriters {
  /** Revision of each acknowledged put, by key. */
  readonly acknowledged = new Map<string, number>();
  /** Keys of the puts whose outcome is unknown. */
  readonly unknown = new Set<string>();
  private stopping = false;
  private readonly clients: KvdClient[] = [];
  private readonly loops: readonly Promise<void>[];

  constructor(private readonly endpoints: readonly string[]) {
    this.loops = Array.from({ length: WRITERS }, (_, writer) => this.write(writer));
  }

  /** Also aborts the puts in flight, because no replica is left to respond to them. */
  async stop(): Promise<void> {
    this.stopping = true;
    await Promise.all(this.clients.map((kv) => kv.close()));
    await Promise.all(this.loops);
  }

  private async write(writer: number): Promise<void> {
    const kv = await connect({ endpoints: this.endpoints, timeoutMs: 20_000 });
    this.clients.push(kv);
    for (let n = 0; !this.stopping; n++) await this.put(kv, `w${writer}/${n}`);
  }

  private async put(kv: KvdClient, key: string): Promise<void> {
    this.unknown.add(key);
    try {
      const { revision } = await kv.put(key, valueOf(key));
      this.acknowledged.set(key, revision);
      this.unknown.delete(key);
    } catch (error) {
      if (!(error instanceof KvdError)) throw error;
      if (error.outcome === 'not-done') this.unknown.delete(key);
    }
  }
}

const valueOf = (key: string): string => `value of ${key}`;

test('when three of five replicas lose their disks, only writes that the plan warned of are missing', {
  timeout: 600_000,
}, async (t) => {
  const seed = testSeed();
  t.comment(`KVD_TEST_SEED=${seed}`);
  const random = seededRandom(seed);
  for (let round = 1; round <= ROUNDS; round++) {
    // In every other round the survivors are paused before the loss, so that acknowledged writes are really
    // lost.
    await loseMajority(t, random, round, round % 2 === 0);
  }
});

async function loseMajority(t: Test, random: () => number, round: number, isCutOff: boolean): Promise<void> {
  const cluster = await startCluster({ replicas: 5 });
  t.teardown(() => cluster.close());
  const survivors = pick(random, cluster.ids, 2).sort((a, b) => a - b);
  const writers = new NotingWriters(cluster.endpoints);
  await cluster.waitFor('writes', () => (writers.acknowledged.size > 200 ? true : undefined));
  await letRun(random() * 500);
  if (isCutOff) {
    for (const id of survivors) cluster.pause(id);
    const before = writers.acknowledged.size;
    await cluster.waitFor('writes without the survivors', () =>
      writers.acknowledged.size > before + WRITES_WITHOUT_SURVIVORS ? true : undefined,
    );
  }
  await Promise.all(cluster.ids.map((id) => cluster.kill(id)));
  await writers.stop();
  for (const id of cluster.ids) if (!survivors.includes(id)) cluster.wipe(id);

  const directories = survivors.map((id) => cluster.dataDir(id));
  const before = directories.map(fingerprint);
  const { code, plan } = await planOf(directories);
  t.equal(code, 1, 'something acknowledged may be lost');
  t.match(plan, { nothingLost: false, quorum: 3, lost: 3, outOfReach: null });
  t.equal(plan.mayBeMissing?.lastSlot, null, 'the lost majority may have filled any number of slots');

  const recovered = new TestCluster(await freePorts(3), { replicas: 3 });
  t.teardown(() => recovered.close());
  const refused = await applyTo(recovered, directories);
  t.equal(refused.code, 4, 'a loss has to be accepted first');
  t.match(refused.stderr, '--accept-loss');
  t.same(readdirSync(recovered.dir), [], 'nothing was written');
  const applied = await applyTo(recovered, directories, ['--accept-loss']);
  t.equal(applied.code, 0, applied.stderr);
  t.match(JSON.parse(applied.stdout), { contentHash: plan.recovered.contentHash });
  t.same(directories.map(fingerprint), before, 'no byte and no time of the originals changed');

  const missing = await missingIn(t, recovered, writers);
  const outside = missing.filter((key) => (writers.acknowledged.get(key) ?? 0) <= plan.safeThroughRevision);
  t.same(outside, [], 'only writes that the plan warned of are missing');
  const kept = new Set(keysOf(plan, true));
  t.same(
    missing.filter((key) => kept.has(key)),
    [],
    'every write that the plan calls kept is there',
  );
  const atRisk = [...writers.acknowledged.values()].filter((revision) => revision > plan.safeThroughRevision);
  if (isCutOff) t.ok(missing.length > 0, 'acknowledged writes were really lost');
  t.comment(
    `round ${round}${isCutOff ? ', survivors cut off before' : ''}: ${writers.acknowledged.size} acknowledged, ` +
      `${atRisk.length} above revision ${plan.safeThroughRevision} which the plan warned of, ${missing.length} missing; ` +
      `${plan.slots.length} slots unproven, ${keysOf(plan, true).length} writes kept in them`,
  );
  await recovered.close();
  await cluster.close();
}

test('when two of five replicas lose their disks, nothing is lost, and the plan reports that', async (t) => {
  const seed = testSeed();
  t.comment(`KVD_TEST_SEED=${seed}`);
  const random = seededRandom(seed);
  const cluster = await startCluster({ replicas: 5 });
  t.teardown(() => cluster.close());
  const writers = new NotingWriters(cluster.endpoints);
  await cluster.waitFor('writes', () => (writers.acknowledged.size > 300 ? true : undefined));
  // One of the survivors is paused, so that it is behind the others.
  const survivors = pick(random, cluster.ids, 3);
  cluster.pause(survivors[0] as number);
  const before = writers.acknowledged.size;
  await cluster.waitFor('writes without it', () =>
    writers.acknowledged.size > before + WRITES_WITHOUT_SURVIVORS ? true : undefined,
  );
  await Promise.all(cluster.ids.map((id) => cluster.kill(id)));
  await writers.stop();
  for (const id of cluster.ids) if (!survivors.includes(id)) cluster.wipe(id);
  const directories = survivors.map((id) => cluster.dataDir(id));

  const { code, plan } = await planOf(directories);
  t.equal(code, 0);
  t.match(plan, { nothingLost: true, quorum: 3, lost: 2, mayBeMissing: null, outOfReach: null });
  const recovered = new TestCluster(await freePorts(3), { replicas: 3 });
  t.teardown(() => recovered.close());
  const applied = await applyTo(recovered, directories);
  t.equal(applied.code, 0, applied.stderr);
  t.same(await missingIn(t, recovered, writers), []);
  t.comment(`${writers.acknowledged.size} acknowledged, none missing; ${plan.slots.length} slots unproven`);

  const people = await runProgram(kvctlBin, ['recover', 'plan', ...directories]);
  t.equal(people.code, 0, people.stderr);
  t.match(people.stdout, 'No acknowledged write can be lost.');
});

test('after a bit flip in the only remaining state, the intact keys are recovered and the lost keys are listed', async (t) => {
  const cluster = await startCluster({ replicas: 1, flags: ['--snapshot-slots', '10'] });
  t.teardown(() => cluster.close());
  const kv = await cluster.connect();
  const truth = new Map(
    Array.from({ length: 500 }, (_, n) => [`key-${n}`, randomBytes(18).toString('base64')]),
  );
  for (const [key, value] of truth) await kv.put(key, value);
  await kv.close();
  await cluster.waitFor(
    'a cut',
    async () => (await cluster.statuses()).some((s) => s.cutThrough > 0) || undefined,
  );
  // A clean stop flushes the state. When LevelDB is reopened, it moves the latest writes to a table file.
  await cluster.stop(1);
  await cluster.start(1);
  await cluster.waitReady();
  await cluster.kill(1);
  const directory = cluster.dataDir(1);
  flipBit(path.join(directory, 'state'), truth.get('key-300') ?? '');

  const before = fingerprint(directory);
  const people = await runProgram(kvctlBin, ['recover', 'plan', directory]);
  t.equal(people.code, 1, people.stderr);
  t.match(
    people.stdout,
    /^SALVAGED: no intact state is left\. .* \d+ of 500 keys are intact and are kept\.$/m,
  );
  t.match(people.stdout, /^LOST, among the keys whose names are known: \d+ keys?: .*key-300/m);
  const recovered = new TestCluster(await freePorts(1), { replicas: 1 });
  t.teardown(() => recovered.close());
  const refused = await applyTo(recovered, [directory]);
  t.equal(refused.code, 4);
  t.match(refused.stderr, '--accept-loss');
  const applied = await applyTo(recovered, [directory], ['--accept-loss']);
  t.equal(applied.code, 0, applied.stderr);
  t.equal(fingerprint(directory), before, 'no byte and no time of the original changed');

  const { plan } = await planOf([directory]);
  await recovered.start(1);
  await recovered.waitReady();
  const again = await recovered.connect();
  const there = new Map<string, string>();
  for await (const entry of again.scan({ prefix: '' })) there.set(String(entry.key), entry.text());
  await again.close();
  const missing = [...truth.keys()].filter((key) => there.get(key) !== truth.get(key));
  t.same(missing.sort(), plan.salvaged?.lostKeys.map(({ key }) => key).sort());
  t.equal(there.size, truth.size - missing.length);
});

test('recover rejects the directory of a running replica, and the replica keeps working', async (t) => {
  const cluster = await startCluster({ replicas: 1 });
  t.teardown(() => cluster.close());
  const plan = await runProgram(kvctlBin, ['recover', 'plan', cluster.dataDir(1)]);
  t.equal(plan.code, 4);
  t.match(plan.stderr, 'KVCTL_RECOVER_LOCKED');
  const kv = await cluster.connect();
  t.match(await kv.put('a', '1'), { revision: 1 });
  await kv.close();
  await cluster.kill(1);
  t.equal((await planOf([cluster.dataDir(1)])).code, 0, 'the only replica has every write');
});

test('the commands of docs/guide/BACKUP.md for a lost majority work as written', async (t) => {
  const script = shellScriptOf('docs/guide/BACKUP.md', 'test/backup/recover.nightly.test.ts')?.code ?? '';
  const cluster = await startCluster({ replicas: 3 });
  t.teardown(() => cluster.close());
  const kv = await cluster.connect();
  await kv.put('a', '1');
  await kv.close();
  await cluster.waitSameState();
  await Promise.all(cluster.ids.map((id) => cluster.kill(id)));
  for (const id of [2, 3]) cluster.wipe(id);

  const lines = script.replaceAll(/\\\n */g, '');
  const typed = [...lines.matchAll(/^(kvctl|kvd) (.*)$/gm)].map(([, program = '', words = '']) => ({
    program,
    words: words
      .replaceAll('/var/lib/kvd-new', path.join(cluster.dir, 'new'))
      .replaceAll('/var/lib/kvd', cluster.dataDir(1))
      .replaceAll(/10\.0\.0\.(\d):15000/g, (_, id: string) => cluster.address(Number(id)))
      .split(' '),
  }));
  t.same(
    typed.map(({ program, words }) => `${program} ${words.slice(0, 2).join(' ')}`),
    [
      'kvctl recover plan',
      'kvctl recover apply',
      'kvd --id 1',
      'kvd --id 2',
      'kvd --id 3',
      `kvctl -e ${cluster.address(1)}`,
    ],
  );
  const results: string[] = [];
  for (const { program, words } of typed) {
    if (program === 'kvd') {
      const child = spawn(process.execPath, [kvdBin, ...words], { stdio: ['ignore', 'pipe', 'ignore'] });
      t.teardown(() => child.kill('SIGKILL'));
      await once(child.stdout, 'data');
      continue;
    }
    if (words.includes('status'))
      await cluster.waitFor('a leader', async () => leaderOf(await cluster.statuses()));
    const { code, stdout } = await runProgram(kvctlBin, words);
    results.push(`${code} ${stdout}`);
  }
  const [plan = '', apply = '', status = ''] = results;
  t.match(plan, /^1 [^]*MAY BE LOST[^]*Every acknowledged write up to revision 1 is kept/);
  // The revision follows the clock.
  t.match(apply, /^0 new cluster [0-9a-f]{32}: 1 keys, revision \d{11,12},/);
  t.match(apply, 'give kvctl archive run a new directory');
  t.match(status, /^0 [^]*leader/);
  const again = await cluster.connect();
  t.equal((await again.get('a'))?.text(), '1');
  await again.close();
});

function leaderOf(statuses: readonly { readonly role: string }[]): true | undefined {
  return statuses.some(({ role }) => role === 'leader') ? true : undefined;
}

async function planOf(directories: readonly string[]): Promise<{ code: number | null; plan: Plan }> {
  const { code, stdout, stderr } = await runProgram(kvctlBin, [
    'recover',
    'plan',
    '-o',
    'json',
    ...directories,
  ]);
  if (stdout === '') throw new Error(`no plan: ${stderr}`);
  return { code, plan: JSON.parse(stdout) as Plan };
}

function applyTo(
  cluster: TestCluster,
  directories: readonly string[],
  flags: readonly string[] = [],
): ReturnType<typeof runProgram> {
  const peers = cluster.ids.map((id) => `${id}=${cluster.address(id)}`).join(',');
  const args = ['--data', cluster.dir, '--peers', peers, ...flags, '-o', 'json', ...directories];
  return runProgram(kvctlBin, ['recover', 'apply', ...args]);
}

/** Starts the new cluster and reads everything back. Returns the acknowledged keys that are missing. */
async function missingIn(t: Test, cluster: TestCluster, writers: NotingWriters): Promise<string[]> {
  await Promise.all(cluster.ids.map((id) => cluster.start(id)));
  await cluster.waitReady();
  const kv = await connect({ endpoints: cluster.endpoints, timeoutMs: 20_000 });
  const there = new Map<string, string>();
  for await (const entry of kv.scan({ prefix: 'w' })) there.set(String(entry.key), entry.text());
  const invented = [...there].filter(
    ([key, value]) => value !== valueOf(key) || (!writers.acknowledged.has(key) && !writers.unknown.has(key)),
  );
  t.same(invented, [], 'the new cluster has only entries that were written');
  const { revision } = await kv.put('after', 'the recovery');
  t.ok(revision > 1_000_000_000, 'revisions go on far above the old ones');
  await kv.close();
  t.match(await cluster.waitSameState(), /^[0-9a-f]{16}$/);
  return [...writers.acknowledged.keys()].filter((key) => !there.has(key));
}

function keysOf(plan: Plan, kept: boolean): string[] {
  return plan.slots
    .filter((slot) => slot.kept === kept)
    .flatMap(({ commands }) => commands.flatMap(({ keys }) => keys.map(({ key = '' }) => key)));
}

/** Flips a bit in the middle of `word`, in the first table file that contains it. */
function flipBit(place: string, word: string): void {
  for (const name of readdirSync(place).filter((each) => each.endsWith('.ldb'))) {
    const content = readFileSync(path.join(place, name));
    const at = content.indexOf(word.slice(4, 20));
    if (at < 0) continue;
    content.writeUInt8(content.readUInt8(at + 2) ^ 1, at + 2);
    writeFileSync(path.join(place, name), content);
    return;
  }
  throw new Error(`no table has ${word}`);
}

/** Hash of all names, contents and timestamps below a directory. */
function fingerprint(directory: string): string {
  const hash = createHash('sha256');
  const visit = (place: string): void => {
    const stats = statSync(place);
    hash.update(`${place} ${stats.mtimeMs} ${stats.ctimeMs} ${stats.size}\n`);
    if (stats.isDirectory()) for (const name of readdirSync(place).sort()) visit(path.join(place, name));
    else hash.update(readFileSync(place));
  };
  visit(directory);
  return hash.digest('hex');
}
