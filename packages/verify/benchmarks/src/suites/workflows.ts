/**
 * Compares the rate of plain jobs with that of grouped jobs, and with that of plain jobs beside sleeping ones. Also
 * measures the memory per job. Each case has a cluster of its own, and the cases are measured in alternating slices, so
 * that a change in the machine's speed affects all alike (BENCHMARKS.md, "Groups and workflows").
 */
import { connect, type Job, type KvdClient, type Queue } from '@kvd/client';
import { defineBenchmark, integerOption } from '../benchmark.js';
import { type Cluster, withCluster } from '../harness/cluster.js';
import { kvd } from '../harness/kvd-system.js';
import { liveBytes } from '../harness/live-bytes.js';
import { describeMachine, formatMachine } from '../harness/machine.js';
import { fetchJson } from '../harness/probes.js';
import type { Sandbox } from '../harness/sandbox.js';
import type { Member, System } from '../harness/system.js';
import { formatNumber, markdownTable } from '../harness/table.js';
import { waitFor, withTimeout } from '../harness/wait.js';

const ADDS_IN_FLIGHT = 1_024;
const TEXT = 'x'.repeat(100);
const SLEEP_MS = 24 * 3_600_000;
const TIMEOUT_MS = 10 * 60_000;
const HEAP_REPORTER = new URL('../harness/heap-reporter.js', import.meta.url).href;

interface Case {
  readonly name: string;
  /** Jobs are assigned to this many groups in rotation. 0: they have no group. */
  readonly groups: number;
  /** The number of jobs that sleep in the same queue throughout. */
  readonly sleepingJobs: number;
}

/** A case with its running cluster, and what has been measured so far. */
interface Trial extends Case {
  readonly cluster: Cluster;
  readonly client: KvdClient;
  readonly queue: Queue;
  added: number;
  processed: number;
  addMs: number;
  processMs: number;
  /** The latest measurement of a replica's memory. */
  liveBytes: number;
  bytesPerJob: number;
  bytesPerSleepingJob: number;
}

export const benchmark = defineBenchmark({
  options: {
    jobs: integerOption('jobs in each case; also the number of groups, and of sleeping jobs', 100_000),
    groupSize: integerOption('jobs per group in the case in which jobs wait for their group', 100),
    concurrency: integerOption("the worker's concurrency", 256),
    rounds: integerOption('slices in which the jobs of each case are added, and processed', 10),
    warmUp: integerOption('jobs that each cluster runs before each phase', 5_000, 0),
    replicas: integerOption('replicas in each cluster', 3),
  },

  async run({ jobs, groupSize, concurrency, rounds, warmUp, replicas }, sandbox) {
    console.log(`${formatMachine(describeMachine(sandbox.root))}\n`);
    const groups = Math.ceil(jobs / groupSize);
    const cases: Case[] = [
      { name: 'plain', groups: 0, sleepingJobs: 0 },
      { name: `${formatNumber(jobs)} groups of 1`, groups: jobs, sleepingJobs: 0 },
      { name: `${formatNumber(groups)} groups of ${formatNumber(jobs / groups)}`, groups, sleepingJobs: 0 },
      { name: `plain, beside ${formatNumber(jobs)} sleeping`, groups: 0, sleepingJobs: jobs },
    ];

    await withTrials(sandbox, replicas, cases, async (trials) => {
      /** Runs a phase. `runSlice` continues it until `total` jobs have been through it. */
      const interleave = async (
        phase: string,
        runSlice: (trial: Trial, total: number) => Promise<void>,
      ): Promise<void> => {
        for (const trial of trials) {
          const queue = trial.client.queue('warm-up');
          await addJobs(queue, trial.groups, 0, warmUp);
          await processJobs(queue, concurrency, warmUp);
        }
        for (let round = 1; round <= rounds; round++) {
          console.error(`${phase} jobs, round ${round} of ${rounds}`);
          for (const trial of round % 2 === 1 ? trials : trials.toReversed())
            await runSlice(trial, Math.ceil((jobs * round) / rounds));
        }
      };
      /** Returns the growth since the previous measurement, in bytes per job. */
      const measureMemory = async (trial: Trial): Promise<number> => {
        const previousBytes = trial.liveBytes;
        trial.liveBytes = await liveBytesAfterRestart(trial.cluster);
        return (trial.liveBytes - previousBytes) / jobs;
      };

      await Promise.all(trials.map(measureMemory));
      for (const trial of trials.filter(({ sleepingJobs }) => sleepingJobs > 0)) {
        console.error(`suspending ${formatNumber(trial.sleepingJobs)} jobs`);
        await addSleepingJobs(trial.queue, concurrency, trial.sleepingJobs);
        trial.bytesPerSleepingJob = await measureMemory(trial);
      }

      await interleave('adding', async (trial, total) => {
        const startMs = performance.now();
        await addJobs(trial.queue, trial.groups, trial.added, total);
        trial.addMs += performance.now() - startMs;
        trial.added = total;
      });
      await Promise.all(
        trials.map(async (trial) => {
          trial.bytesPerJob = await measureMemory(trial);
        }),
      );

      await interleave('processing', async (trial, total) => {
        const startMs = performance.now();
        trial.processed += await processJobs(trial.queue, concurrency, total - trial.processed);
        trial.processMs += performance.now() - startMs;
      });
      for (const trial of trials) await checkOutcome(trial, jobs);
      printResults(trials, jobs);
    });
  },
});

/** Starts a cluster and a client for each case, and runs `action` while all of them are up. */
function withTrials(
  sandbox: Sandbox,
  replicas: number,
  [first, ...others]: readonly Case[],
  action: (trials: readonly Trial[]) => Promise<void>,
): Promise<void> {
  if (first === undefined) return action([]);
  console.error(`starting the cluster for '${first.name}'`);
  const system: System = {
    ...kvd,
    size: replicas,
    configure(member, members) {
      const { command, args } = kvd.configure(member, members);
      return { command, args: ['--import', HEAP_REPORTER, ...args] };
    },
  };
  return withCluster(sandbox, system, async (cluster) => {
    const client = await connect({ endpoints: cluster.endpoints, timeoutMs: 60_000 });
    const measured = {
      added: 0,
      processed: 0,
      addMs: 0,
      processMs: 0,
      liveBytes: 0,
      bytesPerJob: 0,
      bytesPerSleepingJob: 0,
    };
    const trial: Trial = { ...first, cluster, client, queue: client.queue('bench'), ...measured };
    try {
      await withTrials(sandbox, replicas, others, (trials) => action([trial, ...trials]));
    } finally {
      await client.close();
    }
  });
}

/** Adds the jobs with the numbers from `start` up to, but not including, `end`. */
async function addJobs(queue: Queue, groups: number, start: number, end: number): Promise<void> {
  let next = start;
  const addRemaining = async (): Promise<void> => {
    while (next < end) {
      const number = next++;
      await queue.add({ number, text: TEXT }, groups === 0 ? {} : { group: `group-${number % groups}` });
    }
  };
  await Promise.all(Array.from({ length: ADDS_IN_FLIGHT }, addRemaining));
}

/**
 * Runs a worker until it has started `count` jobs, and closes it. Returns the number of jobs that it ran, which includes
 * those that it started while it was closing.
 */
async function processJobs(
  queue: Queue,
  concurrency: number,
  count: number,
  handler: (job: Job) => unknown = () => undefined,
  method: 'work' | 'workflow' = 'work',
): Promise<number> {
  if (count <= 0) return 0;
  let started = 0;
  let onEnough = (): void => undefined;
  const enough = new Promise<void>((resolve) => {
    onEnough = resolve;
  });
  const worker = queue[method](
    (job) => {
      if (++started === count) onEnough();
      return handler(job);
    },
    { concurrency },
  );
  await withTimeout(TIMEOUT_MS, 'processing the jobs', enough);
  await worker.close();
  return started;
}

/** Also prints the worker's memory after a tenth of the jobs, and after all of them. */
async function addSleepingJobs(queue: Queue, concurrency: number, count: number): Promise<void> {
  await addJobs(queue, 0, 0, count);
  const bytesBefore = liveBytes();
  let started = 0;
  await processJobs(
    queue,
    concurrency,
    count,
    (job) => {
      started += 1;
      if (started === Math.ceil(count / 10) || started === count) {
        const mebibytes = formatNumber((liveBytes() - bytesBefore) / 2 ** 20);
        console.log(`the worker's memory with ${formatNumber(started)} sleeping jobs: ${mebibytes} MiB\n`);
      }
      return job.sleep('a day', SLEEP_MS);
    },
    'workflow',
  );
}

/**
 * Restarts a replica, a follower if there is one, and returns its memory in use after a garbage collection. The restart
 * empties the caches, whose size is bounded, and leaves what grows with the number of jobs.
 */
async function liveBytesAfterRestart(cluster: Cluster): Promise<number> {
  const leader = await cluster.leader();
  const member = cluster.members.find((each) => each !== leader) ?? leader;
  const { appliedThrough } = await statusOf(leader);
  const catchUp = (): Promise<unknown> =>
    waitFor('a replica to catch up', async () => (await statusOf(member)).appliedThrough >= appliedThrough);
  await catchUp();
  await cluster.restart(member);
  await catchUp();
  const child = cluster.processOf(member);
  child.kill('SIGUSR2');
  const report = new RegExp(`live bytes of ${child.pid}: (\\d+)\n`);
  return Number(
    await waitFor('the heap size', () => report.exec(cluster.sandbox.logTail(member.directory))?.[1]),
  );
}

function statusOf({ address }: Member): Promise<{ readonly level: number; readonly appliedThrough: number }> {
  return fetchJson(`http://${address}/v1/status`);
}

/** @throws Error unless each job ran once, and only the sleeping jobs remain */
async function checkOutcome({ name, client, processed, sleepingJobs }: Trial, jobs: number): Promise<void> {
  const remaining = await client.count({ prefix: 'kvd/queue/bench/job/' });
  const sleeping = await client.count({ prefix: 'kvd/queue/bench/suspended/' });
  if (processed !== jobs || remaining !== sleepingJobs || sleeping !== sleepingJobs)
    throw new Error(
      `${name}: ${processed} of ${jobs} jobs ran; ${remaining} remain, and ${sleeping} of them sleep`,
    );
}

function printResults(trials: readonly Trial[], jobs: number): void {
  const ratesOf = ({ addMs, processMs }: Trial): number[] =>
    [addMs, processMs, addMs + processMs].map((ms) => (1000 * jobs) / ms);
  const [plainRates = []] = trials.map(ratesOf);
  const rateRows = trials.map((trial) => [
    trial.name,
    ...ratesOf(trial).map(
      (rate, i) => `${formatNumber(rate)} (${Math.round((100 * rate) / (plainRates[i] ?? rate))} %)`,
    ),
  ]);
  console.log(
    markdownTable(
      [`${formatNumber(jobs)} jobs`, 'added/s', 'processed/s', 'added and processed/s'],
      rateRows,
    ),
  );

  const memoryRows = trials.map(({ name, sleepingJobs, bytesPerJob, bytesPerSleepingJob }) =>
    sleepingJobs > 0 ? ['sleeping', formatNumber(bytesPerSleepingJob)] : [name, formatNumber(bytesPerJob)],
  );
  console.log(`\n${markdownTable(['job', 'bytes of memory in each replica'], memoryRows)}`);
}
