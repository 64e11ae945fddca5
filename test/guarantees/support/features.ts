/** The features that the property test combines. Each uses the product as a user would, and asks the oracle. */
import assert from 'node:assert/strict';
import { writeFileSync } from 'node:fs';
import path from 'node:path';
import { freePorts } from '@kvd/processes';
import type { Test } from 'tap';
import { findMarkers } from '../../erasure/support/file-search.js';
import { KvdProcess, until } from '../../support/kvd-process.js';
import { pick } from '../../support/random.js';
import { since } from './oracle.js';
import {
  checkJobs,
  FILLER,
  HOUR_MS,
  type Moment,
  NAMES,
  PREFIX,
  SHORT_TTL_MS,
  type Workload,
} from './workload.js';

/** A step may return another one, which runs at a random later point, so that other features come between the two. */
export type Step = (workload: Workload, t: Test) => Promise<Step | void>;

export const FEATURES = {
  'revoke a lease': (workload) => workload.replaceLease(),

  'renew keys': (workload) => withRenewals(workload, () => workload.mark()),

  async 'paged scan'(workload) {
    const { kv, oracle } = workload;
    const scan = kv.scan({ from: FILLER.prefix, to: 'k0' })[Symbol.asyncIterator]();
    let expectation = oracle.read(new Map(), since(0));
    await withRenewals(workload, async () => {
      const startMs = Date.now();
      await scan.next();
      expectation = oracle.read(new Map(oracle.keys), since(startMs));
    });
    await workload.writeAtRandom();
    const rest = [];
    for await (const entry of { [Symbol.asyncIterator]: () => scan }) rest.push(entry);
    oracle.check(rest.slice(FILLER.count - 1), expectation);
  },

  async 'read the past'(workload) {
    const { kv, oracle } = workload;
    const { revision, keys, when } = workload.chooseMoment(workload.compactRevision);
    oracle.check(await kv.list({ prefix: PREFIX, revision }), oracle.read(keys, when));
  },

  async mirror({ kv, oracle }) {
    const mirror = await kv.mirror({ prefix: PREFIX });
    return async (workload) => {
      const { when } = await workload.mark();
      await mirror.sync();
      // A mirror may lag behind the cluster's clock, so it only has to hide keys that expired some time ago.
      oracle.check([...mirror.entries()], oracle.read(oracle.keys, since(when.fromMs - 5_000)));
      mirror.close();
    };
  },

  async 'run the jobs'(workload) {
    const queue = workload.kv.queue('jobs');
    const ids = new Set<string>();
    const worker = queue.work((job) => void ids.add(job.id), { concurrency: 1 });
    await until(() => ids.size >= workload.jobs.length, 'all jobs to run');
    await worker.close();
    assert.deepEqual([...ids], workload.jobs);
    workload.jobs = [];
  },

  async compact(workload) {
    const { revision } = workload.chooseMoment(workload.compactRevision + 1);
    await workload.kv.compact(revision);
    workload.compactRevision = revision;
  },

  async 'kill the leader'({ cluster }) {
    const leader = await cluster.leader();
    await cluster.kill(leader);
    await cluster.restart(leader);
  },

  async erase(workload) {
    const prefix = workload.choose(['k', 'k/a/', 'k/b/', 'k/none/', workload.choose(NAMES)]);
    workload.lastErasure = (
      await workload.kv.erase(NAMES.includes(prefix) ? { key: prefix } : { prefix })
    ).id;
    workload.oracle.erase(prefix);
  },

  async 'dump and load'(workload) {
    const { keys } = await workload.mark();
    const file = `${workload.newPath()}.jsonl`;
    writeFileSync(file, await workload.kvctl('dump', PREFIX));
    return () =>
      workload.verify(
        () => workload.kvctl('load', file),
        (when) => workload.oracle.load(keys, when),
      );
  },

  'restore with the client': (workload) =>
    restoreFromHistory(workload, (prefix, revision) => workload.kv.restore({ prefix, revision })),

  'restore with kvctl': (workload) =>
    restoreFromHistory(workload, (prefix, revision) =>
      workload.kvctl('restore-keys', prefix, '--revision', `${revision}`),
    ),

  'restore over HTTP': (workload) =>
    restoreFromHistory(workload, async (prefix, revision) => {
      const url = `http://${workload.choose(workload.cluster.endpoints)}/v1/restore`;
      const response = await fetch(url, { method: 'POST', body: JSON.stringify({ prefix, revision }) });
      assert.ok(response.ok, await response.text());
    }),

  async backup(workload, t) {
    // The backup is of some revision during the command, so no key may expire meanwhile.
    await workload.outliveShortTtls();
    await workload.verify(
      async () => undefined,
      (when) => workload.oracle.read(workload.oracle.keys, when),
    );
    const moment = await workload.mark();
    const file = workload.newPath();
    await workload.kvctl('snapshot', 'save', file);
    return async () => {
      await restoreKeys(workload, moment, (prefix) =>
        workload.kvctl('restore-keys', prefix, '--backup', file),
      );
      const erasures = path.join(workload.cluster.dir, 'erasures.jsonl');
      await workload.kvctl('erasures', '--save', erasures);
      await restoreCluster(workload, t, moment, ['snapshot', 'restore', file, '--erasures', erasures]);
    };
  },

  async archive(workload, t) {
    const { archiver, oracle } = workload;
    const moment = workload.chooseMoment();
    const source = [archiver.directory, '--revision', `${moment.revision}`];
    return async () => {
      await archiver.until((await workload.mark()).revision);
      const isPurged = async () =>
        Number((await archiver.status())['purgedThrough'] ?? 0) >= workload.lastErasure;
      if (!(await isPurged())) {
        // After a crash, the archiver resumes its purge without delay.
        await archiver.end('SIGKILL');
        archiver.start();
        await until(isPurged, 'the archive to be purged', () => archiver.stdout + archiver.stderr);
      }
      await restoreKeys(workload, moment, (prefix) =>
        workload.kvctl('restore-keys', prefix, '--archive', ...source),
      );
      await restoreCluster(workload, t, moment, ['archive', 'restore', ...source]);
      await archiver.end('SIGTERM');
      assert.deepEqual(findMarkers(archiver.directory, [...oracle.erasedValues]), []);
      archiver.start();
    };
  },
} satisfies Record<string, Step>;

/** Gives keys a short TTL, calls `between`, extends or removes most of the TTLs, and lets the original ones pass. */
async function withRenewals(workload: Workload, between: () => Promise<unknown>): Promise<void> {
  const keys = pick(workload.random, NAMES, 6);
  await Promise.all(keys.map((key) => workload.put(key, { ttlMs: SHORT_TTL_MS })));
  await between();
  await Promise.all(keys.slice(1).map((key) => workload.put(key, workload.choose([{}, { ttlMs: HOUR_MS }]))));
  await workload.outliveShortTtls();
}

function restoreFromHistory(
  workload: Workload,
  restore: (prefix: string, revision: number) => Promise<unknown>,
): Promise<void> {
  const moment = workload.chooseMoment(workload.compactRevision);
  return restoreKeys(workload, moment, (prefix) => restore(prefix, moment.revision));
}

async function restoreKeys(
  workload: Workload,
  moment: Moment,
  restore: (prefix: string) => Promise<unknown>,
): Promise<void> {
  const prefix = workload.choose(['k', PREFIX, 'k/a/']);
  // A restore is refused if one of its keys changes meanwhile, as by expiring.
  await workload.outliveShortTtls();
  await workload.verify(
    () => restore(prefix),
    (when) => workload.oracle.restore(moment.keys, prefix, when),
  );
}

async function restoreCluster(
  workload: Workload,
  t: Test,
  moment: Moment,
  command: readonly string[],
): Promise<void> {
  const [port] = await freePorts(1);
  const data = workload.newPath();
  await workload.kvctl(...command, '--data', data, '--peers', `1=127.0.0.1:${port}`);
  const replica = new KvdProcess(t, ['--id', '1', '--data', path.join(data, 'replica-1')]);
  await replica.ready();
  const kv = await workload.cluster.connect(`127.0.0.1:${port}`);
  try {
    const startMs = Date.now();
    const entries = await kv.list({ prefix: PREFIX });
    workload.oracle.check(entries, workload.oracle.read(moment.keys, since(startMs)));
    await checkJobs(kv, moment.jobs);
  } finally {
    await kv.close();
    await replica.kill('SIGKILL');
  }
}
