/** Defines the `kvctl queue` commands, which add, process, inspect and schedule jobs. */
import { JOB_PRIORITY_MAX, LISTED_STATES } from '@kvd/protocol';
import { usage } from '../../errors.js';
import {
  flag,
  maybe,
  number,
  NUMBER_MAX,
  oneOf,
  program,
  read,
  readOr,
  secondsAsMs,
  text,
  wholeNumber,
} from '../option-kinds.js';
import { command, late, type CommandRows } from '../command-table.js';
import { CONNECTS, CHANGES, CHANGES_KEYS, READS } from './globals.js';

const SECONDS_MAX = 366 * 86_400;
const ATTEMPTS_MAX = 1_000_000;
const CONCURRENCY_MAX = 1_024;

const queue = () => import('../../commands/queue.js');
const name = text('the name of the queue');
const id = text('the id of the job');
const schedule = text('the id of the schedule');
const data = text('JSON or plain text; - reads it from stdin');

/** An option given in seconds and passed to the command in ms. */
const seconds = (describe: string, minMs = 0) =>
  read(describe, (given, option) => secondsAsMs(option, given, minMs, SECONDS_MAX * 1_000));

/** Job options shared by `queue add` and `queue schedule`. */
const jobOptions = {
  attempts: number('maximum number of attempts [3]', 1, ATTEMPTS_MAX),
  backoff: seconds('seconds before the first retry; doubles with each retry [1]'),
  priority: read('jobs with a higher priority run first; may be negative [0]', (typed, option) => {
    // A word that begins with a dash arrives escaped, to hide it from the parser (operands.ts).
    const given = typed.replace('\0', '');
    if (/^-?\d+$/.test(given) && Math.abs(Number(given)) <= JOB_PRIORITY_MAX) return Number(given);
    throw usage(`${option}: '${given}' is not an integer from -${JOB_PRIORITY_MAX} to ${JOB_PRIORITY_MAX}`);
  }),
  'attempt-timeout': seconds('fail an attempt after this many seconds [no limit]', 1),
  keep: seconds('retain the id and the result of the finished job for this many seconds [0]'),
};

const rate = readOr('JOBS/SECONDS, such as 10/1, or none', undefined, (given) => {
  if (given === 'none') return null;
  const [, jobs, time = ''] = /^(.+)\/(.+)$/.exec(given) ?? [];
  if (jobs === undefined)
    throw usage(`invalid rate '${given}': expected JOBS/SECONDS, such as 10/1, or none`);
  return {
    jobs: wholeNumber('JOBS', jobs, 1, NUMBER_MAX),
    perMs: secondsAsMs('SECONDS', time, 1, SECONDS_MAX * 1_000),
  };
});

export const QUEUE: CommandRows = {
  'queue add <name> <data>': command({
    about: 'add a job, and print its id',
    uses: CHANGES_KEYS,
    has: {
      name,
      data,
      id: maybe('job id; no job is added while one with this id exists'),
      delay: seconds('delay the job by this many seconds'),
      ...jobOptions,
    },
    run: late(queue, 'queueAdd'),
  }),
  'queue work <name> [program]': command({
    about: 'run a program for each job',
    uses: CONNECTS,
    has: {
      name,
      program,
      concurrency: number('number of jobs to process concurrently [1]', 1, CONCURRENCY_MAX),
      ttl: number(
        "reassign this worker's jobs once it has been unreachable for this many seconds [10]",
        1,
        SECONDS_MAX,
      ),
      limit: number('exit after this many attempts [no limit]', 1, NUMBER_MAX),
    },
    more: "The job is on the program's stdin, its id in KVD_JOB_ID. Exit code 0 completes the job; after any other code it is retried later.",
    run: (context, { ttl = 10, concurrency = 1, limit = Number.POSITIVE_INFINITY, ...args }) =>
      late(queue, 'queueWork')(context, { ...args, concurrency, limit, ttlMs: ttl * 1_000 }),
  }),
  'queue status <name>': command({
    about: 'count the jobs in each state',
    uses: READS,
    has: { name },
    run: late(queue, 'queueStatus'),
  }),
  'queue list <name>': command({
    about: 'list jobs: id, state, attempts, progress, data and error',
    uses: READS,
    has: { name, state: oneOf(LISTED_STATES, 'only those in this state', { requiresArg: true }) },
    run: late(queue, 'queueList'),
  }),
  'queue show <name> <id>': command({
    about: 'show the details of a job',
    uses: READS,
    has: { name, id },
    run: late(queue, 'queueShow'),
  }),
  'queue failed <name>': command({
    about: 'list failed jobs and their errors',
    uses: READS,
    has: { name },
    run: late(queue, 'queueFailed'),
  }),
  'queue retry <name> [id]': command({
    about: 'retry a failed job',
    uses: CHANGES,
    has: { name, id: maybe('the id of the job'), all: flag('all failed jobs') },
    run: late(queue, 'queueRetry'),
  }),
  'queue drop <name> <id>': command({
    about: 'delete a failed or finished job',
    uses: CHANGES,
    has: { name, id },
    run: late(queue, 'queueDrop'),
  }),
  'queue cancel <name> <id>': command({
    about: 'cancel a job, even a running one',
    uses: CHANGES,
    has: { name, id },
    run: late(queue, 'queueCancel'),
  }),
  'queue pause <name>': command({
    about: 'stop dispatching jobs to workers',
    uses: CHANGES,
    has: { name },
    run: late(queue, 'queuePause'),
  }),
  'queue resume <name>': command({
    about: 'resume a paused queue',
    uses: CHANGES,
    has: { name },
    run: late(queue, 'queueResume'),
  }),
  'queue limit <name> <rate>': command({
    about: 'set a rate limit across all workers',
    uses: CHANGES,
    has: { name, rate },
    run: late(queue, 'queueLimit'),
  }),
  'queue schedule <name> <id> <cron> <data>': command({
    about: 'schedule a recurring job',
    uses: CONNECTS,
    has: {
      name,
      id: schedule,
      cron: text("a cron expression such as '0 7 * * 1-5', or an interval in seconds such as 90s"),
      data,
      'time-zone': maybe('the IANA time zone of the cron expression, such as Europe/Berlin [UTC]'),
      ...jobOptions,
    },
    run: late(queue, 'queueSchedule'),
  }),
  'queue schedules <name>': command({
    about: 'list the schedules and their next runs',
    uses: READS,
    has: { name },
    run: late(queue, 'queueSchedules'),
  }),
  'queue unschedule <name> <id>': command({
    about: 'remove a schedule',
    uses: CHANGES,
    has: { name, id: schedule },
    run: late(queue, 'queueUnschedule'),
  }),
};
