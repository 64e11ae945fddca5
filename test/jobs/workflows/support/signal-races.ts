/** What the tests of hidden waits and hand-written races share. */
import type { Job, Queue, WaitForOptions } from '@kvd/client';
import { warnings } from './workflow-cluster.js';

export type Handler = (job: Job, options: WaitForOptions) => Promise<unknown>;

export const STRICT = { strictSignals: true };
export const REFUSAL = {
  code: 'KVD_JOB_FAILED',
  message: /strictSignals refuses the wait 'x'.*background: true/,
};

export const resultOf = (queue: Queue): Promise<unknown> => queue.result('a', { timeoutMs: 30_000 });
export const io = (): Promise<unknown> => new Promise((resolve) => setImmediate(resolve));
export const warningsOf = (queue: Queue): string[] =>
  warnings.filter((message) => message.includes(`queue '${queue.name}'`));
export const hasWarned = (queue: Queue): boolean => warningsOf(queue).length > 0;
export const hasFailed = async (queue: Queue): Promise<boolean> => (await queue.get('a'))?.state === 'failed';
export async function send(queue: Queue, ...names: string[]): Promise<void> {
  for (const [index, name] of names.entries()) await queue.signal('a', name, index + 1);
}

export function newLatch(): [opened: Promise<void>, open: () => void] {
  let open!: () => void;
  const opened = new Promise<void>((resolve) => {
    open = resolve;
  });
  return [opened, open];
}

export const receive = async (job: Job): Promise<number> => Number(await job.waitFor('x'));

/** Each waits for one signal x. */
export const FORWARDED: Record<string, (job: Job) => Promise<unknown>> = {
  'a call': (job) => job.waitFor('x'),
  'an async function': receive,
  'a function that runs a step first': async (job) => {
    await job.step('prepare', () => undefined);
    return receive(job);
  },
  'a callback': (job) => job.step('prepare', () => undefined).then(() => receive(job)),
  'a subclass of Promise': (job) => class extends Promise<unknown> {}.resolve(receive(job)),
  'a race': (job) => Promise.race([job.waitFor('x'), job.waitFor('never')]),
  'a Promise.all()': (job) => Promise.all([receive(job), job.step('ask', () => undefined)]),
};

/** True if an async stack trace passes a `new Promise` that is decided but pending. Only then can a bypass hide a loser. */
export const tracesPassLosers = await new Promise<boolean>((report) => {
  const trace = (): void => report(/awaitsRace/.test(String(new Error().stack)));
  const race = new Promise((resolve) => {
    resolve(new Promise(() => undefined));
    void io().then(trace).then(resolve);
  });
  void (async function awaitsRace() {
    await race;
  })();
});
