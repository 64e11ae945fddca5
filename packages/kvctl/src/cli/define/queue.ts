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
const data = text('JSON, or else a text; - reads it from stdin');

/** An option given in seconds and passed to the command in ms. */
const seconds = (describe: string, minMs = 0) =>
  read(describe, (given, option) => secondsAsMs(option, given, minMs, SECONDS_MAX * 1_000));

/** Job options shared by `queue add` and `queue schedule`. */
const jobOptions = {
  attempts: number('begin it this many times before it counts as failed [3]', 1, ATTEMPTS_MAX),
  backoff: seconds(
    'wait this many seconds before the second attempt, and twice as long before each next [1]',
  ),
  priority: read('a higher one goes first; it may be below 0 [0]', (typed, option) => {
    // A word that begins with a dash arrives escaped, to hide it from the parser (operands.ts).
    const given = typed.replace('\0', '');
    if (/^-?\d+$/.test(given) && Math.abs(Number(given)) <= JOB_PRIORITY_MAX) return Number(given);
    throw usage(
      `${option}: '${given}' is not a whole number from -${JOB_PRIORITY_MAX} to ${JOB_PRIORITY_MAX}`,
    );
  }),
  'attempt-timeout': seconds('an attempt that takes more seconds has failed [never]', 1),
  keep: seconds('keep its id taken, and its result known, for so many seconds after the end [0]'),
};

const rate = readOr('JOBS/SECONDS, as 10/1; or none', undefined, (given) => {
  if (given === 'none') return null;
  const [, jobs, time = ''] = /^(.+)\/(.+)$/.exec(given) ?? [];
  if (jobs === undefined) throw usage(`'${given}' is neither JOBS/SECONDS, as 10/1 is, nor none`);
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
      id: maybe('name the job: while there is one with this id, none is added'),
      delay: seconds('do not begin it before this many seconds have passed'),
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
      concurrency: number('do this many jobs at a time [1]', 1, CONCURRENCY_MAX),
      ttl: number('if this worker is gone for so many seconds, others do its jobs [10]', 1, SECONDS_MAX),
      limit: number('end after this many attempts [never]', 1, NUMBER_MAX),
    },
    more: "The job is on the program's stdin, its id in KVD_JOB_ID. Exit code 0 finishes it; after any other one it is tried again later.",
    run: (context, { ttl = 10, concurrency = 1, limit = Number.POSITIVE_INFINITY, ...args }) =>
      late(queue, 'queueWork')(context, { ...args, concurrency, limit, ttlMs: ttl * 1_000 }),
  }),
  'queue status <name>': command({
    about: 'count the jobs',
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
    about: 'show all that is known of a job',
    uses: READS,
    has: { name, id },
    run: late(queue, 'queueShow'),
  }),
  'queue failed <name>': command({
    about: 'list the jobs whose attempts are used up, with their errors',
    uses: READS,
    has: { name },
    run: late(queue, 'queueFailed'),
  }),
  'queue retry <name> [id]': command({
    about: 'let a failed job begin again',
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
    about: 'take a job out of its queue, also one that runs',
    uses: CHANGES,
    has: { name, id },
    run: late(queue, 'queueCancel'),
  }),
  'queue pause <name>': command({
    about: 'let no worker begin a job',
    uses: CHANGES,
    has: { name },
    run: late(queue, 'queuePause'),
  }),
  'queue resume <name>': command({
    about: 'end a pause',
    uses: CHANGES,
    has: { name },
    run: late(queue, 'queueResume'),
  }),
  'queue limit <name> <rate>': command({
    about: 'limit how many jobs begin, of all workers together',
    uses: CHANGES,
    has: { name, rate },
    run: late(queue, 'queueLimit'),
  }),
  'queue schedule <name> <id> <cron> <data>': command({
    about: 'add a job again and again',
    uses: CONNECTS,
    has: {
      name,
      id: schedule,
      cron: text("a cron expression, as '0 7 * * 1-5'; or an interval in seconds, as 90s"),
      data,
      'time-zone': maybe('the IANA time zone of the cron expression, as Europe/Berlin [UTC]'),
      ...jobOptions,
    },
    run: late(queue, 'queueSchedule'),
  }),
  'queue schedules <name>': command({
    about: 'list the schedules, with their next times',
    uses: READS,
    has: { name },
    run: late(queue, 'queueSchedules'),
  }),
  'queue unschedule <name> <id>': command({
    about: 'end a schedule',
    uses: CHANGES,
    has: { name, id: schedule },
    run: late(queue, 'queueUnschedule'),
  }),
};
