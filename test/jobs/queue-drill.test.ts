/**
 * Three worker processes run jobs with priorities, steps and a schedule, while they are killed, paused and partitioned,
 * and leaders are killed. KVD_TEST_JOBS=20000 runs the full drill.
 */
import { once } from 'node:events';
import { createInterface } from 'node:readline';
import type { KvdClient } from '@kvd/client';
import t from 'tap';
import { type ClientProgram, startClientTestBed } from '../support/client-programs.js';

const JOBS = Number(process.env['KVD_TEST_JOBS'] ?? 600);
const FAULTS = ['kill', 'pause', 'cut', 'leader'] as const;
const ROUNDS = FAULTS.length * Math.ceil(JOBS / 4_000);
/** The interval of the schedule in drilled-worker.mjs. */
const EVERY_MS = 3_000;
const QUEUE = 'kvd/queue/drill/';

t.setTimeout(200_000 + 20 * JOBS);

t.test(
  'under faults each job finishes once, each step is stored once, and the schedule stays on its interval',
  async (t) => {
    const { random, cluster, kv, run } = await startClientTestBed(t);
    const queue = kv.queue('drill');
    const until = (what: string, holds: () => unknown) =>
      cluster.waitFor(what, async () => ((await holds()) ? true : undefined), 120_000);
    await until('the level', () =>
      queue.resume().then(
        () => true,
        () => false,
      ),
    );
    const order = judgeOrder(kv, await kv.revision());
    const done = await kv.mirror({ prefix: 'done/job' });

    const steps = new Map<string, string>();
    const changedSteps: string[] = [];
    const start = (): ClientProgram => {
      const child = run('jobs/support/drilled-worker.mjs');
      createInterface({ input: child.stdout }).on('line', (line) => {
        const [step = '', result = ''] = line.split(' ');
        if ((steps.get(step) ?? result) !== result) changedSteps.push(step);
        steps.set(step, result);
      });
      return child;
    };
    const programs = [start(), start(), start()];

    let added = 0;
    const add = async (): Promise<void> => {
      const priority = Math.floor(random() * 3) - 1;
      const data = { takesMs: Math.floor(random() * 20), stumbles: random() < 0.05 };
      const options = { id: `job${++added}:${priority}`, priority, delayMs: random() < 0.1 ? 300 : 0 };
      await queue.add(data, { ...options, keepMs: 0, attempts: 1_000, backoffMs: 0, timeoutMs: 60_000 });
    };
    for (let round = 0; round < ROUNDS; round += 1) {
      await until(
        'three workers',
        async () => (await kv.count({ prefix: `${QUEUE}worker/` }).catch(() => 0)) >= 3,
      );
      const index = Math.floor(random() * programs.length);
      const victim = programs[index] as ClientProgram;
      const leader = await cluster.leader();
      const adds = Promise.all(Array.from({ length: Math.ceil((JOBS - added) / (ROUNDS - round)) }, add));
      // Wait until the worker is in the middle of a job.
      await once(victim.stdout, 'data');
      const fault = FAULTS[round % FAULTS.length];
      if (fault === 'kill') victim.kill('SIGKILL');
      if (fault === 'pause') victim.kill('SIGSTOP');
      if (fault === 'cut') victim.stdin.write('cut\n');
      if (fault === 'leader') await cluster.kill(leader);
      await adds;
      await until(`the jobs, after ${fault}`, () => done.size === added);
      if (fault !== 'leader')
        await until('the end of its lease', async () => (await kv.count({ prefix: `${QUEUE}worker/` })) < 3);
      if (fault === 'kill') programs[index] = start();
      if (fault === 'pause') victim.kill('SIGCONT');
      if (fault === 'cut') victim.stdin.write('mend\n');
      if (fault === 'leader') await cluster.restart(leader);
    }

    await until('times of the schedule', async () => (await kv.count({ prefix: 'done/clock@' })) > 2);
    await queue.unschedule('clock');
    await until('the last jobs', async () =>
      Object.values(await queue.status()).every((count) => count === 0),
    );
    for (const child of programs) {
      child.stdin.end();
      t.same(
        child.exitCode === null ? await once(child, 'close') : child.exitCode,
        [0, null],
        'the program went on',
      );
    }
    const doubled: string[] = [];
    for await (const entry of kv.scan({ prefix: 'done/' })) if (entry.text() !== '1') doubled.push(entry.key);
    t.same([done.size, doubled], [JOBS, []], 'each job is finished once');
    t.ok(steps.size >= 2 * JOBS);
    t.same(changedSteps, [], 'all attempts got the same result of a step');

    const runs: { readonly atMs: number; readonly addedMs: number }[] = [];
    for await (const { id, addedMs = 0 } of queue.jobs({ state: 'done' }))
      runs.push({ atMs: Date.parse(id.slice('clock@'.length)), addedMs });
    runs.sort((a, b) => a.atMs - b.atMs);
    let skipped = 0;
    for (const [i, { atMs, addedMs }] of runs.slice(0, -1).entries()) {
      const rounds = ((runs[i + 1]?.atMs ?? 0) - atMs) / EVERY_MS;
      // Scheduled times that passed without a leader, as on a busy machine, are coalesced into one run.
      const most = Math.floor((addedMs - atMs) / EVERY_MS) + 1;
      t.ok(Number.isInteger(rounds) && rounds >= 1 && rounds <= most, `after ${atMs}: ${rounds} rounds`);
      skipped += rounds - 1;
    }
    const { given, overtaken } = order;
    t.same(overtaken, [], 'no job began while one of a higher priority waited');
    t.ok(given > JOBS, 'jobs began again');
    t.comment(
      `${JOBS} jobs, ${given} attempts, ${ROUNDS} faults, ${runs.length} times of the schedule, ${skipped} skipped`,
    );
  },
);

/** Watches the queue's keys until the client is closed, and records jobs that started out of priority order. */
function judgeOrder(kv: KvdClient, revision: number) {
  const verdict = { given: 0, overtaken: [] as string[] };
  const priorityOf = (id: string): number => (id.startsWith('job') ? Number(id.split(':')[1]) : 9);
  /** The keys of the waiting jobs, by priority. */
  const waiting = new Map([-1, 0, 1, 9].map((priority) => [priority, new Set<string>()]));
  let begun: string[] = [];
  void (async () => {
    for await (const event of kv.watch({ prefix: `${QUEUE}r`, fromRevision: revision + 1 })) {
      if (event.modRevision !== revision) {
        const first = Math.max(...[...waiting].map(([priority, { size }]) => (size > 0 ? priority : -9)));
        verdict.overtaken.push(...begun.filter((id) => priorityOf(id) < first));
        [revision, begun] = [event.modRevision, []];
      }
      const [, id] = event.keyText().split('/running/');
      if (event.type === 'delete') for (const places of waiting.values()) places.delete(event.keyText());
      else if (id === undefined) waiting.get(priorityOf(event.text()))?.add(event.keyText());
      else {
        begun.push(id);
        if (id.startsWith('job')) verdict.given += 1;
      }
    }
  })();
  return verdict;
}
