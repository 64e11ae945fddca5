/**
 * Defines the `kvctl queue` commands, which add, process, inspect and schedule jobs.
 *
 * Each command is keyed by its usage string. Its `options` describe both options and positional arguments, using the
 * parsers of option-kinds.ts, as in `number(help, min, max)`. Brackets at the end of a help text give the default.
 * `lazy(queue, 'queueAdd')` imports commands/queue.ts when the command runs, and calls its `queueAdd()`.
 */
import { JOB_OPTION_NAMES, LISTED_STATES, SCHEDULE_OPTION_NAMES } from '@kvd/store-protocol';
import { usage } from '../../errors.js';
import {
  flag,
  optionalText,
  number,
  NUMBER_MAX,
  oneOf,
  program,
  read,
  parsedOr,
  secondsAsMs,
  repeatable,
  text,
  parseInteger,
} from '../option-kinds.js';
import { command, lazy, type CommandRows } from '../command-table.js';
import { jobFlags } from '../job-flags.js';
import { CONNECTION_OPTIONS, WRITE_OPTIONS, KEY_WRITE_OPTIONS, READ_OPTIONS } from './globals.js';

const SECONDS_MAX = 366 * 86_400;
const CONCURRENCY_MAX = 1_024;
const EXIT_CODE_MAX = 255;

const queue = () => import('../../commands/queue.js');
const name = text('the name of the queue');
const id = text('the id of the job');
const schedule = text('the id of the schedule');
const data = text('JSON or plain text; - reads it from stdin');

/** The required argument of `queue limit`. `none` is parsed as null, which removes the limit. */
const rate = parsedOr('JOBS/SECONDS, such as 10/1, or none', undefined, (input) => {
  if (input === 'none') return null;
  const [, jobs, time = ''] = /^(.+)\/(.+)$/.exec(input) ?? [];
  if (jobs === undefined)
    throw usage(`invalid rate '${input}': expected JOBS/SECONDS, such as 10/1, or none`);
  return {
    jobs: parseInteger('JOBS', jobs, 1, NUMBER_MAX),
    perMs: secondsAsMs('SECONDS', time, 1, SECONDS_MAX * 1_000),
  };
});

/** `none` is parsed as null, which removes the limit. */
const total = read('the maximum number of running jobs, or none [unchanged]', (input, option) =>
  input === 'none' ? null : parseInteger(option, input, 1, NUMBER_MAX),
);

const force = flag('also if a compensation is due, which then never runs');

export const QUEUE_COMMANDS: CommandRows = {
  'queue add <name> <data>': command({
    summary: 'add a job, and print its id',
    globalOptions: KEY_WRITE_OPTIONS,
    options: { name, data, ...jobFlags(JOB_OPTION_NAMES) },
    run: lazy(queue, 'queueAdd'),
  }),
  'queue work <name> [program]': command({
    summary: 'run a program for each job',
    globalOptions: CONNECTION_OPTIONS,
    options: {
      name,
      program,
      concurrency: number('number of jobs to process concurrently [1]', 1, CONCURRENCY_MAX),
      ttl: number(
        "reassign this worker's jobs once it has been unreachable for this many seconds [10]",
        1,
        SECONDS_MAX,
      ),
      limit: number('exit after this many attempts [no limit]', 1, NUMBER_MAX),
      'permanent-exit-code': number(
        'fail the job without further attempts after this exit code [none]',
        1,
        EXIT_CODE_MAX,
      ),
      workflow: flag(
        'let the program sleep, wait for signals and call child jobs, through the file KVD_JOB_REQUESTS',
      ),
    },
    epilogue:
      "The job is on the program's stdin, its id in KVD_JOB_ID, and its group in KVD_JOB_GROUP. Exit code 0 completes the job; after any other code it is retried later." +
      ' KVD_JOB_ATTEMPT has the number of the attempt.\n\n' +
      'With --workflow, the program runs in rounds. In each round, it writes requests to the file ' +
      'KVD_JOB_REQUESTS, one per line, and exits with 0. The job is then suspended. When all the ' +
      'requested waits have ended, the program runs again, with the next number in KVD_JOB_ROUND. A round' +
      ' that requests no wait completes the job. A failed attempt repeats only the current round.\n\n' +
      'Requests:\n' +
      '  {"sleep": NAME, "ms": N}\n' +
      '      sleeps\n' +
      '  {"waitFor": SIGNAL, "timeoutMs": N}\n' +
      '      waits for a signal; the timeout is optional\n' +
      '  {"call": NAME, "queue": QUEUE, "data": DATA}\n' +
      '      adds a child job and waits for it; takes job options too, such as "group"\n' +
      '  {"result": VALUE}\n' +
      '      completes the job; it must be the only request of its round\n\n' +
      "The file KVD_JOB_WAITS holds a JSON object with the job's waits by name, each with its outcome and" +
      ' value. A name that is used again gets a number, as in signed#2. Each resumption counts toward ' +
      '--limit. A job that is asked to cancel fails instead of beginning another wait or round. To run a ' +
      'child again, retry the job with --from, and --standing or --undone, set to the name of the call.',
    run: (context, { ttl = 10, concurrency = 1, limit = Number.POSITIVE_INFINITY, ...args }) =>
      lazy(queue, 'queueWork')(context, { ...args, concurrency, limit, ttlMs: ttl * 1_000 }),
  }),
  'queue status <name>': command({
    summary: 'count the jobs in each state',
    globalOptions: READ_OPTIONS,
    options: { name },
    run: lazy(queue, 'queueStatus'),
  }),
  'queue list [name]': command({
    summary: 'list the queues, or the jobs of one',
    epilogue:
      'A queue has the columns name, waiting, delayed, running, suspended and failed. A job has id, state, attempts, progress, data, error, and what it waits for.',
    globalOptions: READ_OPTIONS,
    options: {
      name: optionalText('the queue whose jobs to list'),
      state: oneOf(LISTED_STATES, `list only jobs in this state: ${LISTED_STATES.join(', ')}`, {
        requiresArg: true,
      }),
    },
    run: lazy(queue, 'queueList'),
  }),
  'queue show <name> <id>': command({
    summary: 'show the details of a job',
    globalOptions: READ_OPTIONS,
    options: { name, id },
    run: lazy(queue, 'queueShow'),
  }),
  'queue history <name> <id>': command({
    summary: 'list the steps and waits of a job',
    epilogue:
      'An event has the columns position, name, type, outcome, and its result or error. A wait is listed once it has ended.',
    globalOptions: READ_OPTIONS,
    options: { name, id },
    run: lazy(queue, 'queueHistory'),
  }),
  'queue failed <name>': command({
    summary: 'list failed jobs and their errors',
    globalOptions: READ_OPTIONS,
    options: { name, canceled: flag('list the clean cancellations instead of the jobs that need a person') },
    run: lazy(queue, 'queueFailed'),
  }),
  'queue retry <name> [id]': command({
    summary: 'retry a failed job',
    globalOptions: WRITE_OPTIONS,
    options: {
      name,
      id: optionalText('the id of the job'),
      all: flag('retry all failed jobs except child jobs, and repeat failed compensations'),
      from: optionalText('forget this event of the history, and all later ones'),
      undone: repeatable(
        'a call that --from repeats, and whose effect is gone. It gets new idempotency keys',
      ),
      standing: repeatable(
        'a call that --from repeats, and whose effect stands or never happened. It keeps its keys',
      ),
      revoke: optionalText(
        'kvd:cancel, if --from precedes a request to cancel. The job then forgets that request',
      ),
      force: flag(
        'repeat only the failed call, although steps have run in reaction to it. With --from kvd:cancel: nothing ahead of the request was undone',
      ),
    },
    epilogue:
      'A workflow that has run steps after its failure requires --from, or --force if those have undone nothing. --from requires --undone or --standing for each failed call that no step has undone. A refusal shows the commands to choose from. With --all, such jobs stay failed, and the exit code is 1. Without --from, a canceled job only repeats its failed compensations.',
    run: lazy(queue, 'queueRetry'),
  }),
  'queue drop <name> <id>': command({
    summary: 'delete a failed or finished job',
    globalOptions: WRITE_OPTIONS,
    options: { name, id, force },
    run: lazy(queue, 'queueDrop'),
  }),
  'queue clear <name>': command({
    summary: 'remove all jobs, or those in one state',
    globalOptions: WRITE_OPTIONS,
    options: {
      name,
      state: oneOf(LISTED_STATES, `remove only jobs in this state: ${LISTED_STATES.join(', ')}`, {
        requiresArg: true,
      }),
      all: flag('remove the jobs in all states'),
      force,
    },
    epilogue: 'Unfinished jobs are canceled. Jobs that are added meanwhile stay.',
    run: lazy(queue, 'queueClear'),
  }),
  'queue cancel <name> <id>': command({
    summary: 'cancel a job, even a running one',
    globalOptions: WRITE_OPTIONS,
    options: { name, id, force },
    run: lazy(queue, 'queueCancel'),
  }),
  'queue request-cancel <name> <id>': command({
    summary: 'ask a workflow to cancel itself',
    epilogue: 'Its handler receives KVD_JOB_CANCELED, and can compensate.',
    globalOptions: WRITE_OPTIONS,
    options: { name, id },
    run: lazy(queue, 'queueRequestCancel'),
  }),
  'queue signal <name> <id> <signal> [data]': command({
    summary: 'send a signal to a job',
    globalOptions: KEY_WRITE_OPTIONS,
    options: {
      name,
      id,
      signal: text('the name of the signal'),
      data: optionalText('JSON or plain text; - reads it from stdin [null]'),
    },
    run: lazy(queue, 'queueSignal'),
  }),
  'queue run-now <name> <id>': command({
    summary: 'end the delay or the sleep of a job',
    globalOptions: WRITE_OPTIONS,
    options: { name, id },
    run: lazy(queue, 'queueRunNow'),
  }),
  'queue concurrency <name>': command({
    summary: 'show or set the concurrency limits',
    globalOptions: WRITE_OPTIONS,
    options: {
      name,
      total,
      'per-group': number('the maximum number of jobs of one group in progress [unchanged]', 1, NUMBER_MAX),
    },
    epilogue:
      'The limits apply across all workers. A new queue has no total limit, and runs one job per group.',
    run: lazy(queue, 'queueConcurrency'),
  }),
  'queue pause <name>': command({
    summary: 'stop dispatching jobs to workers',
    globalOptions: WRITE_OPTIONS,
    options: { name },
    run: lazy(queue, 'queuePause'),
  }),
  'queue resume <name>': command({
    summary: 'resume a paused queue',
    globalOptions: WRITE_OPTIONS,
    options: { name },
    run: lazy(queue, 'queueResume'),
  }),
  'queue limit <name> <rate>': command({
    summary: 'set a rate limit across all workers',
    globalOptions: WRITE_OPTIONS,
    options: { name, rate },
    run: lazy(queue, 'queueLimit'),
  }),
  'queue schedule <name> <id> <cron> <data>': command({
    summary: 'schedule a recurring job',
    globalOptions: CONNECTION_OPTIONS,
    options: {
      name,
      id: schedule,
      cron: text("a cron expression such as '0 7 * * 1-5', or an interval in seconds such as 90s"),
      data,
      'time-zone': optionalText('the IANA time zone of the cron expression, such as Europe/Berlin [UTC]'),
      ...jobFlags(SCHEDULE_OPTION_NAMES),
    },
    run: lazy(queue, 'queueSchedule'),
  }),
  'queue schedules <name>': command({
    summary: 'list the schedules and their next runs',
    globalOptions: READ_OPTIONS,
    options: { name },
    run: lazy(queue, 'queueSchedules'),
  }),
  'queue unschedule <name> <id>': command({
    summary: 'remove a schedule',
    globalOptions: WRITE_OPTIONS,
    options: { name, id: schedule },
    run: lazy(queue, 'queueUnschedule'),
  }),
};
