/**
 * The queue drill for groups and workflows. Three worker processes run grouped jobs that wait for signals, sleep, call
 * children and commit steps with other keys, while workers are killed and paused, and leaders are killed.
 * KVD_TEST_JOBS=20000 runs the full drill.
 *
 * The jobs are added in rounds. One job of each round triggers the round's fault, so every fault interrupts a workflow.
 */
import { once } from 'node:events';
import { createInterface } from 'node:readline';
import { type KvdClient, op } from '@kvd/client';
import t from 'tap';
import { type ClientProgram, startClientTestBed } from '../../support/client-programs.js';
import { signalData, type Workflow, WorkflowChecker } from '../support/workflow-checker.js';

const JOBS = Number(process.env['KVD_TEST_JOBS'] ?? 180);
const FAULTS = ['SIGKILL', 'leader', 'SIGSTOP'] as const;
const ROUNDS = FAULTS.length * Math.ceil(JOBS / 5_000);
/** Each round adds four jobs to a group, on average. */
const GROUPS = Math.ceil(JOBS / ROUNDS / 4);
const JOBS_PER_TRANSACTION = 50;
const PROGRAMS = 3;
const WAIT_MS = 120_000;

t.setTimeout(200_000 + 20 * JOBS);

t.test('under faults groups keep their order, and each step, signal and child counts once', async (t) => {
  const { random, cluster, kv, run } = await startClientTestBed(t);
  const below = (limit: number): number => Math.floor(random() * limit);
  const until = (what: string, holds: () => unknown) =>
    cluster.waitFor(what, async () => ((await holds()) ? true : undefined), WAIT_MS);
  await until('cluster version 7', async () => ((await cluster.members())?.level ?? 0) >= 7);

  const queue = kv.queue('workflows');
  const checker = new WorkflowChecker();
  /** The jobs that have begun, and whose second signal is held back until the leader has been killed. */
  const heldSignals = new Map<string, 'not begun' | 'begun'>();
  const signalsSent: Promise<boolean>[] = [];
  const sendSecondSignal = (id: string): void =>
    void signalsSent.push(queue.signal(id, 'go', signalData(id, 2)));
  const stopWatching = await watchJobs(kv, checker, (id) => {
    if (heldSignals.has(id)) heldSignals.set(id, 'begun');
    else sendSecondSignal(id);
  });

  const programs = new Set<ClientProgram>();
  /** The program that each job has killed or paused. */
  const victims = new Map<string, ClientProgram>();
  const startProgram = (): void => {
    const program = run('jobs/support/workflow-worker.mjs');
    createInterface({ input: program.stdout }).on('line', (id) => victims.set(id, program));
    programs.add(program);
  };
  while (programs.size < PROGRAMS) startProgram();

  let added = 0;
  const nextWorkflow = (): Workflow => ({
    id: `job${++added}`,
    group: `group${below(GROUPS)}`,
    data: {
      children: 1 + below(2),
      sleepMs: 1 + below(50),
      timeoutMs: random() < 0.5 ? 1 : 60_000,
      throwsOnce: random() < 0.05,
      expectsNoThirdSignal: random() < 0.2,
    },
  });

  for (let round = 0; round < ROUNDS; round += 1) {
    await until(
      'all workers',
      async () => (await kv.count({ prefix: 'kvd/queue/workflows/worker/' })) >= PROGRAMS,
    );
    const fault = FAULTS[round % FAULTS.length] ?? 'leader';
    const workflows = Array.from({ length: Math.ceil((JOBS - added) / (ROUNDS - round)) }, nextWorkflow);
    // This job begins when the first jobs of other groups are well advanced, and usually has others waiting behind it.
    const triggerIndex = Math.floor(workflows.length / 4);
    const trigger = workflows[triggerIndex] as Workflow;
    // Its wait for the second signal times out, so that the leader's timers are exercised in every run.
    if (fault === 'leader') heldSignals.set(trigger.id, 'not begun');
    const changes = fault === 'leader' ? { timeoutMs: 1 } : { fault: { signal: fault, stage: below(4) } };
    workflows[triggerIndex] = { ...trigger, data: { ...trigger.data, ...changes } };
    const adding = addWorkflows(kv, checker, workflows);
    const finishRound = async (): Promise<void> => {
      await adding;
      await until(`the jobs of round ${round}`, () => checker.ends.size === added);
    };

    if (fault === 'leader') {
      await until('the job that triggers the fault', () => heldSignals.get(trigger.id) === 'begun');
      const leader = await cluster.leader();
      t.match(await cluster.kill(leader), { signal: 'SIGKILL' }, `leader ${leader} is killed`);
      t.not(await cluster.leader(), leader, 'another replica takes over');
      t.notOk(checker.ends.has(trigger.id), `${trigger.id} is in progress`);
      sendSecondSignal(trigger.id);
      await finishRound();
      await cluster.restart(leader);
      continue;
    }
    await finishRound();
    const victim = await cluster.waitFor('the victim of the fault', () => victims.get(trigger.id));
    t.not(
      checker.ends.get(trigger.id)?.pid ?? victim.pid,
      victim.pid,
      `${trigger.id} lost its worker to ${fault}`,
    );
    if (fault === 'SIGSTOP') {
      // Its handlers continue with jobs that other workers have completed. None of their writes may be applied.
      victim.kill('SIGCONT');
    } else {
      t.equal(victim.signalCode, 'SIGKILL');
      programs.delete(victim);
      startProgram();
    }
  }

  await until(
    'all workers',
    async () => (await kv.count({ prefix: 'kvd/queue/workflows/worker/' })) >= PROGRAMS,
  );
  for (const program of programs) {
    program.stdin.end();
    if (program.exitCode === null) await once(program, 'close');
    t.equal(program.exitCode, 0, 'the program kept running, and shuts down');
  }
  await stopWatching();

  const ends = [...checker.ends.values()];
  t.equal(ends.length, JOBS);
  t.same(
    checker.outOfOrder,
    [],
    'the jobs of a group ran one at a time, in the order in which they were added',
  );
  t.same(checker.wrongEvents(), [], 'each step and each completion was committed once');
  t.equal((await kv.get('total'))?.text(), String(JOBS), 'so was the counter');
  t.same(checker.wrongChildren(), [], 'each child was added once');
  t.same(
    checker.wrongValues,
    [],
    'each job received its signals once and in order, and the results of its children',
  );
  t.equal((await Promise.all(signalsSent)).filter(Boolean).length, JOBS, 'each signal found its job');

  await until(
    'the end of all leases',
    async () => !(await queueKeys(kv)).some((key) => key.includes('/worker/')),
  );
  // A child's result is retained for a minute. Nothing else may be left, and nothing at all once it is dropped.
  const retained = /^kvd\/queue\/children\/(job|done|step|tries|crashes)\//;
  t.same(
    (await queueKeys(kv)).filter((key) => !retained.test(key)),
    [],
    'only finished children are retained',
  );
  await dropFinishedChildren(kv);
  t.same(await queueKeys(kv), [], 'no key is left behind');
  await cluster.waitSameState();

  const timedOut = ends.filter((end) => end.timedOut).length;
  t.comment(`${JOBS} jobs in ${GROUPS} groups, ${ROUNDS} faults, ${timedOut} timeouts won`);
});

/** Adds the jobs in order, each together with its first signal. */
async function addWorkflows(
  kv: KvdClient,
  checker: WorkflowChecker,
  workflows: readonly Workflow[],
): Promise<void> {
  for (const workflow of workflows) checker.expect(workflow);
  for (let start = 0; start < workflows.length; start += JOBS_PER_TRANSACTION) {
    const operations = workflows.slice(start, start + JOBS_PER_TRANSACTION).flatMap(({ id, group, data }) => [
      op.enqueue('workflows', data, {
        id,
        group,
        attempts: 1_000,
        backoffMs: 20,
        maxBackoffMs: 100,
        keepMs: 0,
      }),
      op.signal('workflows', id, 'go', signalData(id, 1)),
    ]);
    await kv
      .txn()
      .then(...operations)
      .commit();
  }
}

/**
 * Passes all trace events and all added children to the checker. Returns a function that stops watching, once
 * everything that was committed before its call has been passed on.
 */
async function watchJobs(
  kv: KvdClient,
  checker: WorkflowChecker,
  onBegin: (id: string) => void,
): Promise<() => Promise<void>> {
  const fromRevision = (await kv.revision()) + 1;
  const watchTrace = async (): Promise<void> => {
    for await (const event of kv.watch({ prefix: 'trace/', fromRevision })) {
      const [, id = '', name = ''] = event.keyText().split('/');
      if (id === 'last') return;
      checker.onEvent(id, name, JSON.parse(event.text()));
      if (name === 'begin') onBegin(id);
    }
  };
  const watchChildren = async (): Promise<void> => {
    for await (const event of kv.watch({ prefix: 'kvd/queue/children/job/', fromRevision })) {
      if (event.type === 'delete') continue;
      const { data } = JSON.parse(event.text()) as { data: { parent: string; index: number } | 'last' };
      if (data === 'last') return;
      checker.onChildAdded(data.parent, data.index);
    }
  };
  const watches = Promise.all([watchTrace(), watchChildren()]);
  return async () => {
    await kv.put('trace/last', '');
    const { id } = await kv.queue('children').add('last');
    await watches;
    await kv.queue('children').cancel(id);
  };
}

async function queueKeys(kv: KvdClient): Promise<string[]> {
  const keys: string[] = [];
  for await (const { key } of kv.scan({ prefix: 'kvd/queue/', keysOnly: true })) keys.push(key);
  return keys;
}

async function dropFinishedChildren(kv: KvdClient): Promise<void> {
  const prefix = 'kvd/queue/children/done/';
  const ids = (await queueKeys(kv))
    .filter((key) => key.startsWith(prefix))
    .map((key) => key.slice(prefix.length));
  const drop = (id: string): Promise<void> =>
    kv
      .queue('children')
      .drop(id)
      .catch((error: { code?: string }) => {
        // Its retention has just ended.
        if (error.code !== 'KVD_NOT_FOUND') throw error;
      });
  while (ids.length > 0) await Promise.all(ids.splice(0, 500).map(drop));
}
