/** The schemas of jobs and their options (job-json.ts and job-options.ts in @kvd/store-protocol). */
import { JOB_OPTIONS, type JobOption, LISTED_STATES } from '@kvd/store-protocol';
import type { OptionByParameter } from '../../routes/queues/job-options.js';
import {
  anyJson,
  boolean,
  component,
  enumOf,
  integer,
  mapOf,
  number,
  object,
  type Schema,
  string,
} from '../json-schema.js';

export const QUEUE_IN_PATH = { queue: string('The name of the queue.') };
export const JOB_IN_PATH = { ...QUEUE_IN_PATH, id: string('The id of the job.') };

export const IF_SAME_JOB = {
  if_unchanged_since: integer(
    'Only if the job has not ended, and its id has not been reused, since this revision, such as the `Kvd-Revision` of a listing.',
  ),
};
export const JOB_HAS_CHANGED = { 409: 'The condition `if_unchanged_since` is false.' };

function schemaOfOption({ kind, range: [minimum, maximum], summary, default: fallback }: JobOption): Schema {
  const description = `${summary[0]?.toUpperCase()}${summary.slice(1)}${kind === 'duration' ? ', in ms' : ''}. Default: ${fallback}.`;
  if (kind === 'text') return string(description);
  if (kind === 'fraction') return { ...number(description), minimum, maximum };
  return integer(description, minimum, maximum === Number.MAX_SAFE_INTEGER ? undefined : maximum);
}

/** The options as the fields of a JSON object. */
export const JOB_OPTION_FIELDS = Object.fromEntries(
  Object.entries(JOB_OPTIONS).map(([name, option]) => [name, schemaOfOption(option)]),
);

/** The options as query parameters. */
export function jobParameters(parameters: OptionByParameter): Record<string, Schema> {
  return Object.fromEntries(
    Object.entries(parameters).map(([name, option]) => [name, schemaOfOption(JOB_OPTIONS[option])]),
  );
}

export const JOB_STATE = component('JobState', 'The state of a job.', enumOf(LISTED_STATES));

const JOB_REFERENCE = component(
  'JobReference',
  'Identifies a job.',
  object({ queue: string(), id: string() }),
);

const WAIT_OUTCOMES = ['signal', 'timeout', 'done', 'failed', 'canceled', 'duplicate'];

export const JOB_WAIT = component(
  'JobWait',
  'A sleep of a job, or its wait for a signal or a child job. It is pending until it has an `outcome`.',
  object(
    { revision: integer('The revision at which the wait began or, if it has an outcome, ended.') },
    {
      sinceMs: integer('When the wait began, in ms since 1970.'),
      untilMs: integer('When the sleep ends or the wait times out, in ms since 1970.'),
      signal: string('The name of the signal that ends the wait.'),
      child: JOB_REFERENCE,
      endMs: integer('When the wait ended, in ms since 1970.'),
      outcome: enumOf(
        WAIT_OUTCOMES,
        'A sleep ends with `timeout`, and so does a wait whose `signal` did not arrive in time. The other outcomes ' +
          'are those of a child. `failed` includes a result that could not be stored. `duplicate` means that the ' +
          'child was not added, because its id was taken.',
      ),
      sequence: integer('Orders the ended waits of the job.'),
      before: integer('Set if the wait has been moved ahead of the one with this `sequence`.'),
      final: boolean('Set on a request to cancel that comes from a structured parent.'),
      direct: boolean('Set on a request to cancel that comes from anybody else, until the job is retried.'),
      canceledBy: enumOf(['parent', 'client'], 'Set if the child has failed after a request to cancel.'),
      sentMs: integer('When the signal was sent, in ms since 1970.'),
      value: anyJson('The data of the signal, or the result or the error of the child.'),
    },
  ),
);

export const JOB_EVENT = component(
  'JobEvent',
  'One outcome in the history of a job.',
  object(
    {
      position: integer('Counts the events from 1.'),
      name: string('The name of the step or the wait. A retry takes it as `from`.'),
      type: enumOf(
        ['step', 'transaction', 'sleep', 'signal', 'child', 'cancel'],
        '`cancel` is a request to cancel the job.',
      ),
      outcome: enumOf(
        [...WAIT_OUTCOMES, 'retrying'],
        'A step is `done`, `failed`, or `retrying` while it has attempts left.',
      ),
    },
    {
      value: anyJson('The result of a step or a child, or the data of a signal.'),
      error: anyJson('The error of a step or a child.'),
      attempt: integer('The attempt of the step that had this outcome. Missing for the first.'),
      child: JOB_REFERENCE,
      signal: string('The name of the signal that the job waited for.'),
      endMs: integer('When a wait ended, in ms since 1970.'),
      revision: integer('The revision that stored the outcome.'),
    },
  ),
);

export const CANCEL_REQUESTED = {
  cancelRequested: boolean('True if the job was asked to cancel, even if it has completed regardless.'),
};
export const UNREAD_SIGNALS = {
  unreadSignals: integer('How many signals a finished job had not received. Missing if there were none.'),
};

export const JOB_FIELDS = {
  id: string(),
  state: JOB_STATE,
  attempt: integer('The number of attempts begun.'),
};
export const JOB_DETAILS = {
  data: anyJson('The data with which the job was added.'),
  canceled: boolean(
    'True if a failed job has ended with a clean cancellation. Any other failed job needs a person.',
  ),
  attempts: integer('The maximum number of attempts.'),
  group: string('The group of the job.'),
  traceparent: string('The W3C trace context of the request that added the job.'),
  tracestate: string('The data of tracing vendors that belongs to `traceparent`.'),
  parent: JOB_REFERENCE,
  waits: mapOf(
    JOB_WAIT,
    'The waits of the job, by name. A listing has only the pending waits of suspended jobs.',
  ),
  waitsOmitted: boolean('True if `waits` is incomplete, because the waits are too large for one response.'),
  ...CANCEL_REQUESTED,
  postponed: string('Why a worker could not replay the job, while it waits to be offered again.'),
  ...UNREAD_SIGNALS,
  progress: anyJson('The progress that a worker last reported.'),
  result: anyJson('The result of a finished job.'),
  resultError: string('Why the value that the handler returned could not be stored.'),
  error: anyJson('The error of the last failed attempt.'),
  addedMs: integer('When the job was added, in ms since 1970.'),
  startMs: integer('When the job started or may start, in ms since 1970.'),
  endMs: integer('When the job ended, in ms since 1970.'),
};

export const ADDED_JOB = component(
  'AddedJob',
  'The result of adding a job.',
  object({ id: string(), added: boolean('False if a job with this id already existed.') }),
);
export const ID_RESULT = component(
  'IdResult',
  'The id of the affected job or schedule.',
  object({ id: string() }),
);
