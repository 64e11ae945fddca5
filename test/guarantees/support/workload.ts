/** A cluster with an archiver, and the random writes between which features.ts uses its features. */
import assert from 'node:assert/strict';
import path from 'node:path';
import { type KvdClient, op } from '@kvd/client';
import type { Archiver } from '../../backup/support/archiver.js';
import { kvctlBin, runProgram, type TestCluster } from '../../support/cluster.js';
import { type Expectation, type Interval, type Keys, Oracle, since, Violation } from './oracle.js';

/** The keys begin with `k`, like the system keyspace. */
export const PREFIX = 'k/';
export const NAMES = ['a', 'b', 'c'].flatMap((folder) => [1, 2, 3, 4].map((n) => `${PREFIX}${folder}/${n}`));
/** Keys that sort before the others, and fill the first pages of a scan. */
export const FILLER = { prefix: 'filler/', count: 1_500 };
export const SHORT_TTL_MS = 1_000;
export const HOUR_MS = 3_600_000;

/** A past state to read or restore. */
export interface Moment {
  readonly revision: number;
  readonly when: Interval;
  readonly keys: Keys;
  readonly jobs: readonly string[];
}

export class Workload {
  readonly oracle = new Oracle(NAMES);
  readonly moments: Moment[] = [];
  /** The jobs that wait, in order. */
  jobs: readonly string[] = [];
  compactRevision = 0;
  lastErasure = 0;
  private lease = 0;
  private counter = 0;

  constructor(
    readonly random: () => number,
    readonly cluster: TestCluster,
    readonly kv: KvdClient,
    readonly archiver: Archiver,
  ) {}

  async start(): Promise<void> {
    for (let first = 0; first < FILLER.count; first += 500) {
      const puts = Array.from({ length: 500 }, (_, i) =>
        op.put(FILLER.prefix + (first + i), '.'.repeat(1_000)),
      );
      await this.kv
        .txn()
        .then(...puts)
        .commit();
    }
    await this.replaceLease();
    this.archiver.start();
    await this.archiver.until(await this.kv.revision());
  }

  choose<T>(from: readonly T[]): T {
    return from[Math.floor(this.random() * from.length)] ?? assert.fail('nothing to choose from');
  }

  /** Chooses a moment from this revision on, with a bias toward recent ones. */
  chooseMoment(fromRevision = 0): Moment {
    const moments = this.moments.filter(({ revision }) => revision >= fromRevision);
    return this.choose(this.choose([moments, moments.slice(-3)]));
  }

  newPath(): string {
    return path.join(this.cluster.dir, `file-${++this.counter}`);
  }

  async put(key: string, options: { readonly ttlMs?: number; readonly lease?: number }): Promise<void> {
    const value = `<value-${++this.counter}>`;
    const startMs = Date.now();
    await this.kv.put(key, value, options);
    this.oracle.put(key, value, since(startMs), options);
  }

  async writeAtRandom(): Promise<void> {
    const deleted = this.choose(NAMES);
    await this.kv.delete(deleted);
    this.oracle.keys.delete(deleted);
    const lifetimes = [{}, {}, { ttlMs: SHORT_TTL_MS }, { ttlMs: HOUR_MS }, { lease: this.lease }];
    for (let i = 0; i < 4; i++) await this.put(this.choose(NAMES), this.choose(lifetimes));
    this.jobs = [...this.jobs, (await this.kv.queue('jobs').add(null)).id];
  }

  async replaceLease(): Promise<void> {
    if (this.lease !== 0) {
      await this.kv.lease.revoke(this.lease);
      this.oracle.revoke(this.lease);
    }
    this.lease = (await this.kv.lease.grant({ ttlMs: HOUR_MS })).id;
  }

  async mark(): Promise<Moment> {
    const startMs = Date.now();
    const { revision } = await this.kv.put('mark', '');
    const moment = { revision, when: since(startMs), keys: new Map(this.oracle.keys), jobs: this.jobs };
    this.moments.push(moment);
    return moment;
  }

  /** Waits until every short TTL that has been set is well over. */
  async outliveShortTtls(): Promise<void> {
    await this.kv.put('timer', '', { ttlMs: SHORT_TTL_MS + 400 });
    await this.cluster.waitFor('a key to expire', async () =>
      (await this.kv.get('timer')) ? undefined : true,
    );
  }

  /** Runs an operation, and checks the keys and jobs afterward. */
  async verify(operation: () => Promise<unknown>, expect: (when: Interval) => Expectation): Promise<void> {
    const startMs = Date.now();
    await operation();
    const entries = await this.kv.list({ prefix: PREFIX });
    this.oracle.observe(entries, expect(since(startMs)));
    await checkJobs(this.kv, this.jobs);
  }

  /** Returns the output. Every command of the workload is one that kvd promises to carry out. */
  async kvctl(...args: readonly string[]): Promise<string> {
    const env = { KVCTL_ENDPOINTS: this.cluster.endpoints.join(',') };
    const { code, stdout, stderr } = await runProgram(kvctlBin, args, { env });
    if (code !== 0) throw new Violation(`kvctl ${args.join(' ')} failed: ${stderr}`);
    return stdout;
  }
}

export async function checkJobs(kv: KvdClient, ids: readonly string[]): Promise<void> {
  const { waiting } = await kv.queue('jobs').status();
  if (waiting !== ids.length) throw new Violation(`${waiting} jobs wait, but ${ids.length} must`);
}
