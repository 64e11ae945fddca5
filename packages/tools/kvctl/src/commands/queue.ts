/**
 * Implements the `kvctl queue` commands: adding, processing, inspecting and scheduling the jobs of kvd's BullMQ-like
 * job queues. Each export is the handler of one subcommand: `queueAdd` is `kvctl queue add`. `out.result(json, text)`
 * prints one of its two arguments, depending on --output. Job data is passed around as JsonText (unparsed JSON), so
 * that large numbers keep all their digits.
 */
import {
  type Job,
  type JobState,
  type JobView,
  JsonText,
  PermanentError,
  type Queue,
  type QueueLimit,
  type Timetable,
} from '@kvd/client';
import {
  canonicalJson,
  DEFAULT_QUEUE_CONCURRENCY,
  errorMessage,
  JOB_OPTION_NAMES,
  joinJsonMembers,
  jsonMembers,
  SCHEDULE_OPTION_NAMES,
  timeJson,
  type WaitRecord,
  writeJson,
} from '@kvd/store-protocol';
import { isUtf8 } from 'node:buffer';
import { inspect } from 'node:util';
import { jobOptionsOf } from '../cli/job-flags.js';
import type { Context } from '../context.js';
import { EXIT, type ExitCode, usage } from '../errors.js';
import { parseBytes } from '../io/bytes.js';
import { tabSeparated } from '../io/bytes.js';
import { inOneLine } from '../io/output.js';
import { type ProgramEnd, RoundFailed, runWorkflow } from '../program/job-workflow.js';
import { runProgram } from '../program/program.js';
import { anyAborted, stoppable } from '../stop.js';
import { readValue } from './kv.js';

const INCOMPLETE_CANCELLATION = 'cancellation incomplete';

interface QueueArgs {
  readonly name: string;
}

interface JobArgs extends QueueArgs {
  readonly id: string;
}

interface DeleteArgs extends JobArgs {
  readonly force: boolean;
}

/** The arguments also have the flags of the job's options. */
interface JobOptionArgs {
  readonly data: string;
}

/**
 * Builds a handler that connects and calls `action` with the named queue. `action` returns nothing on success.
 * Otherwise it returns what it did not find, such as "job '7'", and the command prints that and exits with 1.
 */
const queueCommand =
  <Args>(action: (queue: Queue, args: Args, context: Context) => Promise<string | void>) =>
  (context: Context, args: Args & QueueArgs): Promise<ExitCode> =>
    context.withClient(async (client) => {
      const missing = await action(client.queue(args.name), args, context);
      if (missing === undefined) return EXIT.done;
      context.out.negative('KVD_NOT_FOUND', `queue '${args.name}' has no ${missing}`);
      return EXIT.negative;
    });

export async function queueAdd(context: Context, args: QueueArgs & JobOptionArgs): Promise<ExitCode> {
  const data = await dataOf(context, args);
  const options = { ...jobOptionsOf(args, JOB_OPTION_NAMES), ...context.changeOptions };
  return context.withClient(async (client) => {
    const job = await client.queue(args.name).add(data, options);
    if (job.added) await context.out.result({ ...job }, job.id);
    else context.out.negative('KVD_CONDITION_FALSE', `job ${job.id} already exists`);
    return job.added ? EXIT.done : EXIT.negative;
  });
}

/**
 * Returns the job's data: as JSON if it parses, otherwise as a string. Call it before connecting, so that a slow
 * producer on stdin does not use up the operation's timeout.
 */
async function dataOf(
  { encoding }: Context,
  { data }: { readonly data: string },
): Promise<JsonText | string> {
  const bytes = data === '-' ? await readValue(encoding) : parseBytes(data, encoding);
  if (!isUtf8(bytes)) throw usage('job data must be UTF-8 text');
  const text = Buffer.from(bytes).toString();
  try {
    return new JsonText(text);
  } catch {
    return text;
  }
}

interface QueueWorkArgs extends QueueArgs {
  readonly concurrency: number;
  /** The TTL of the worker's lease. If kvctl dies, its jobs go to other workers after this time. */
  readonly ttlMs: number;
  /** Exit after this many attempts. */
  readonly limit: number;
  readonly permanentExitCode: number | undefined;
  readonly workflow: boolean;
  readonly program: readonly string[];
}

/**
 * Runs the user's program for each job, with the job's data on stdin, until a signal arrives or --limit is reached.
 * Exit code 0 completes the job. Any other exit code fails the attempt.
 */
export async function queueWork(context: Context, args: QueueWorkArgs): Promise<ExitCode> {
  const { name, concurrency, ttlMs, limit, permanentExitCode, workflow, program } = args;
  if (program.length === 0)
    throw usage('specify the program after --, as in: kvctl queue work mails -- ./send-mail');
  return stoppable(context.stop, (stop) =>
    context.withClient(async (client) => {
      const stopWorking = new AbortController();
      let started = 0;
      const handle = async (job: Job): Promise<JsonText | void> => {
        started += 1;
        // With concurrency, more jobs may arrive after the limit is reached. release() returns a job to the queue.
        if (started > limit) return job.release();
        if (started === limit) stopWorking.abort();
        const run = (env = {}): Promise<number> =>
          runProgram({
            argv: program,
            env: {
              KVD_JOB_ID: job.id,
              KVD_JOB_ATTEMPT: String(job.attempt),
              KVD_JOB_GROUP: job.group ?? '',
              ...env,
            },
            // A string is passed as it is, anything else as single-line JSON.
            input: `${typeof job.data === 'string' ? job.data : inOneLine(new JsonText(job.text()))}\n`,
            // Terminate the program if this worker loses the job.
            permit: { signal: job.signal, ttlMs },
            stop,
            out: context.out,
          });
        const logFailure = (message: string): void =>
          context.out.log(`kvctl: job ${job.id}, attempt ${job.attempt}: ${message}`);
        const { exitCode, result }: ProgramEnd = workflow
          ? await runWorkflow(client, name, job, run).catch((error: unknown) => {
              logFailure(errorMessage(error));
              throw error;
            })
          : { exitCode: await run() };
        if (exitCode === 0) return result;
        // The program was interrupted together with kvctl, so this is not a failure of the job.
        if (stop.receivedSignal !== null) return job.release();
        const message = `${program[0]} exited with ${exitCode}`;
        logFailure(message);
        throw exitCode === permanentExitCode ? new PermanentError(message) : new Error(message);
      };
      const worker = client.queue(name)[workflow ? 'workWithWaits' : 'work'](handle, {
        concurrency,
        ttlMs,
        // `handle` has already printed the failure.
        onFailed: () => undefined,
        // The program keeps nothing in memory between rounds, and --limit counts each resumption.
        maxCachedJobs: 0,
        errorClasses: { RoundFailed },
      });
      // `worker.signal` aborts if the worker itself fails. Because the signal has a listener, the client library does
      // not report that failure. It is thrown below.
      worker.signal.addEventListener('abort', () => stopWorking.abort());
      await anyAborted(stop.signal, stopWorking.signal);
      await worker.close();
      if (worker.signal.aborted) throw worker.signal.reason;
      return stop.receivedSignal === null ? EXIT.done : stop.exitCode;
    }),
  );
}

export const queueStatus = queueCommand(async (queue, _, { out }) => {
  const [status, { paused, limit, concurrency }] = await Promise.all([queue.status(), queue.settings()]);
  const lines = Object.entries(status).map(([state, count]) => `${state}\t${count}`);
  if (paused) lines.push('paused\tyes');
  if (limit) lines.push(`limit\t${limit.jobs}/${limit.perMs / 1_000}`);
  if (concurrency)
    lines.push(`concurrency\t${concurrency.total ?? 'unlimited'}, ${concurrency.perGroup} per group`);
  const settings = {
    ...(paused && { paused }),
    ...(limit && { limit }),
    ...(concurrency && { concurrency }),
  };
  await out.result({ ...status, ...settings }, lines.join('\n'));
});

/**
 * Returns a field of a job or schedule as compact JSON, however deeply it is nested, or null if there is no such field.
 */
const fieldOf = (json: string, name: string): string | null =>
  canonicalJson(jsonMembers(json).get(name) ?? '');

/** The first line of an error. Programs that manipulate jobs directly may store any JSON there. */
function errorLine(error: unknown): string {
  if (typeof error === 'string') return error.split('\n', 1)[0] ?? '';
  return error === undefined ? '' : inspect(error, { breakLength: Number.POSITIVE_INFINITY, compact: true });
}

/** Says what a suspended job waits for. */
function pendingWaitsText(waits: Readonly<Record<string, WaitRecord>> = {}): string {
  const texts = Object.entries(waits).map(([name, { signal, child, untilMs }]) => {
    if (child) return `child ${child.queue}/${child.id}`;
    const until = untilMs === undefined ? '' : ` until ${timeJson(untilMs)}`;
    return `${signal === undefined ? `sleep ${name}` : `signal ${signal}`}${until}`;
  });
  return texts.join(', ');
}

function cancellationText({ state, cancelRequested, canceled }: JobView): string {
  if (!cancelRequested) return '';
  if (state === 'failed') return canceled ? 'canceled' : INCOMPLETE_CANCELLATION;
  return state === 'done' ? 'canceled too late' : 'canceling';
}

export async function queueList(
  context: Context,
  { name, state }: { readonly name: string | undefined; readonly state: JobState | undefined },
): Promise<ExitCode> {
  if (name !== undefined) return listJobs(context, { name, state });
  if (state !== undefined) throw usage('--state selects jobs, so it requires the name of a queue');
  return context.withClient(async (client) => {
    for (const queue of await client.queues()) {
      const { waiting, delayed, running, suspended, failed } = queue;
      await context.out.result(
        { ...queue },
        tabSeparated([queue.name, waiting, delayed, running, suspended, failed]),
      );
    }
    return EXIT.done;
  });
}

const listJobs = queueCommand(async (queue, { state }: { readonly state: JobState | undefined }, { out }) => {
  for await (const job of queue.jobs(state && { state })) {
    const progress = fieldOf(job.json(), 'progress') ?? '-';
    const data = inOneLine(new JsonText(job.text()));
    const columns = [
      job.id,
      job.state,
      `${job.attempt}/${job.attempts}`,
      progress,
      data,
      job.postponed === undefined ? errorLine(job.error) : `postponed: ${errorLine(job.postponed)}`,
      job.state === 'suspended' ? pendingWaitsText(job.waits) : '',
      cancellationText(job),
    ];
    await out.result(new JsonText(job.json()), tabSeparated(columns).trimEnd());
  }
});

export const queueShow = queueCommand(async (queue, { id }: JobArgs, { out }) => {
  const job = await queue.get(id);
  if (job === undefined) return `job '${id}'`;
  const lines = Object.entries(job).map(([field, value]: [string, unknown]) => {
    // A field such as `failedMs` is a timestamp. Print it as a date, under its name without `Ms`.
    if (field.endsWith('Ms')) return `${field.slice(0, -2)}\t${timeJson(value as number)}`;
    if (typeof value === 'string') return tabSeparated([field, value]);
    return `${field}\t${field === 'data' ? job.text() : fieldOf(job.json(), field)}`;
  });
  return out.result(new JsonText(job.json()), lines.join('\n'));
});

export const queueHistory = queueCommand(async (queue, { id }: JobArgs, { out }) => {
  for (const event of await queue.history(id)) {
    const { position, name, type, outcome, attempt, error } = event;
    const columns = [
      position,
      name,
      type,
      attempt === undefined ? outcome : `${outcome} (attempt ${attempt})`,
      fieldOf(event.json(), 'value') ?? errorLine(error),
    ];
    await out.result(new JsonText(event.json()), tabSeparated(columns).trimEnd());
  }
});

/** An error that is nested too deeply to be written as JSON is given as text. */
function errorJson(error: unknown): string {
  try {
    return writeJson(error, 'error');
  } catch {
    return JSON.stringify(errorLine(error));
  }
}

export const queueFailed = queueCommand(
  async (queue, { canceled }: { readonly canceled: boolean }, { out }) => {
    for await (const { id, text, attempts, error, failedMs, cancelRequested } of queue.failed({ canceled })) {
      const time = timeJson(failedMs);
      const fields = {
        id: JSON.stringify(id),
        data: text(),
        attempts: String(attempts),
        error: errorJson(error),
        time: JSON.stringify(time),
        cancelRequested: JSON.stringify(cancelRequested),
      };
      await out.result(
        new JsonText(joinJsonMembers(Object.entries(fields))),
        tabSeparated([
          id,
          time,
          errorLine(error),
          ...(cancelRequested ? [canceled ? 'canceled' : INCOMPLETE_CANCELLATION] : []),
        ]),
      );
    }
  },
);

interface RetryArgs extends QueueArgs {
  readonly id: string | undefined;
  readonly all: boolean;
  readonly from: string | undefined;
  readonly force: boolean;
  readonly revoke: string | undefined;
  readonly undone: readonly string[];
  readonly standing: readonly string[];
}

export async function queueRetry(
  context: Context,
  { name, id, all, from, force, revoke, undone, standing }: RetryArgs,
): Promise<ExitCode> {
  if (all === (id !== undefined)) throw usage('specify either a job id or --all');
  if (all && from !== undefined) throw usage('--from names a step of one job, so it requires a job id');
  if (revoke !== undefined && (revoke !== 'kvd:cancel' || from === undefined))
    throw usage('--revoke takes kvd:cancel, and requires --from');
  if (undone.length + standing.length > 0 && from === undefined)
    throw usage('--undone and --standing require --from');
  if (all && force) throw usage('--force is a decision about one job, so it requires a job id');
  return context.withClient(async (client) => {
    const { out, changeOptions } = context;
    const queue = client.queue(name);
    if (id !== undefined) {
      await queue.retry(id, { ...changeOptions, from, force, revoke, undone, standing });
      await out.result({ id }, 'done');
      return EXIT.done;
    }
    const refusals: string[] = [];
    const retried = await queue.retryAll({
      ...changeOptions,
      onRefused: ({ message }) => refusals.push(message),
    });
    await out.result({ retried }, `retried ${retried}`);
    return refusals.length === 0 ? EXIT.done : out.negative('KVD_BAD_REQUEST', refusals.join('\n'));
  });
}

export const queueDrop = queueCommand(async (queue, { id, force }: DeleteArgs, { out, changeOptions }) => {
  await queue.drop(id, { ...changeOptions, force });
  await out.result({ id }, 'done');
});

export async function queueClear(
  context: Context,
  {
    name,
    state,
    all,
    force,
  }: QueueArgs & { readonly state: JobState | undefined; readonly all: boolean; readonly force: boolean },
): Promise<ExitCode> {
  if (all === (state !== undefined)) throw usage('specify either --state or --all');
  return queueCommand(async (queue, _, { out, changeOptions }) => {
    const removed = await queue.clear({ ...(state !== undefined && { state }), ...changeOptions, force });
    await out.result({ removed }, `removed ${removed}`);
  })(context, { name });
}

export const queueCancel = queueCommand(async (queue, { id, force }: DeleteArgs, { out, changeOptions }) =>
  (await queue.cancel(id, { ...changeOptions, force }))
    ? out.result({ id }, 'done')
    : `unfinished job '${id}'`,
);

export const queueRequestCancel = queueCommand(async (queue, { id }: JobArgs, { out, changeOptions }) =>
  (await queue.requestCancel(id, changeOptions)) ? out.result({ id }, 'done') : `unfinished job '${id}'`,
);

export async function queueSignal(
  context: Context,
  args: JobArgs & { readonly signal: string; readonly data: string | undefined },
): Promise<ExitCode> {
  const { id, signal } = args;
  const data = args.data === undefined ? null : await dataOf(context, { data: args.data });
  return queueCommand(async (queue, _, { out, changeOptions }) =>
    (await queue.signal(id, signal, data, changeOptions))
      ? out.result({ id }, 'done')
      : `unfinished job '${id}'`,
  )(context, args);
}

export const queueRunNow = queueCommand(async (queue, { id }: JobArgs, { out, changeOptions }) =>
  (await queue.runNow(id, changeOptions)) ? out.result({ id }, 'done') : `delayed or sleeping job '${id}'`,
);

interface ConcurrencyArgs {
  readonly total: number | null | undefined;
  readonly perGroup: number | undefined;
}

/** Changes only the limits that are given, so that setting one does not reset the other. */
export const queueConcurrency = queueCommand(async (queue, args: ConcurrencyArgs, { out, changeOptions }) => {
  const { concurrency: current = DEFAULT_QUEUE_CONCURRENCY } = await queue.settings();
  const { total = current.total, perGroup = current.perGroup } = args;
  if (args.total !== undefined || args.perGroup !== undefined)
    await queue.setConcurrency({ total, perGroup }, changeOptions);
  await out.result({ total, perGroup }, `total\t${total ?? 'none'}\nper-group\t${perGroup}`);
});

export const queuePause = queueCommand(async (queue, _, { out, changeOptions }) => {
  await queue.pause(changeOptions);
  await out.result({ paused: true }, 'done');
});

export const queueResume = queueCommand(async (queue, _, { out, changeOptions }) => {
  await queue.resume(changeOptions);
  await out.result({ paused: false }, 'done');
});

export const queueLimit = queueCommand(
  async (queue, { rate }: { readonly rate: QueueLimit | null }, { out, changeOptions }) => {
    await queue.setLimit(rate, changeOptions);
    await out.result({ limit: rate }, 'done');
  },
);

export async function queueSchedule(
  context: Context,
  args: JobArgs & JobOptionArgs & { readonly cron: string; readonly timeZone: string | undefined },
): Promise<ExitCode> {
  const { id, cron, timeZone } = args;
  const data = await dataOf(context, args);
  // The `cron` argument is either an interval in seconds, such as 30s, or a cron expression.
  const when = /^[\d.]+s$/.test(cron) ? { everyMs: Math.round(Number.parseFloat(cron) * 1_000) } : { cron };
  return queueCommand(async (queue) => {
    await queue.schedule(
      id,
      { ...when, timeZone } as Timetable,
      data,
      jobOptionsOf(args, SCHEDULE_OPTION_NAMES),
    );
    await printSchedules(queue, context, id);
  })(context, args);
}

export const queueSchedules = queueCommand((queue, _, context) => printSchedules(queue, context));

/** Prints all schedules of the queue, or just the one whose id is `only`. */
async function printSchedules(queue: Queue, { out }: Context, only?: string): Promise<void> {
  for (const { id, cron, timeZone = 'UTC', everyMs = 0, nextMs, skipped, json } of await queue.schedules()) {
    if (only !== undefined && id !== only) continue;
    const when = cron === undefined ? `${everyMs / 1_000}s` : `${cron} (${timeZone})`;
    await out.result(
      new JsonText(json()),
      tabSeparated([
        id,
        when,
        nextMs ? timeJson(nextMs) : '-',
        fieldOf(json(), 'data'),
        ...(skipped ? [`skipped: ${skipped}`] : []),
      ]),
    );
  }
}

export const queueUnschedule = queueCommand(async (queue, { id }: JobArgs, { out, changeOptions }) =>
  (await queue.unschedule(id, changeOptions)) ? out.result({ id }, 'done') : `schedule '${id}'`,
);
