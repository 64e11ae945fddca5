/** Reads the options of a job from the query parameters of the routes that add, schedule and call jobs. */
import type { EnqueueOptions } from '@kvd/protocol';
import { badRequest, type Query } from '../../query.js';

type OptionByParameter = Readonly<Record<string, keyof EnqueueOptions>>;

/** The parameters that jobs and schedules both take. */
export const JOB_PARAMETERS: OptionByParameter = {
  attempts: 'attempts',
  backoff_ms: 'backoffMs',
  max_backoff_ms: 'maxBackoffMs',
  group: 'group',
  priority: 'priority',
  attempt_timeout_ms: 'attemptTimeoutMs',
  keep_ms: 'keepMs',
};
export const ENQUEUE_PARAMETERS: OptionByParameter = {
  id: 'id',
  delay_ms: 'delayMs',
  start_ms: 'startMs',
  ...JOB_PARAMETERS,
};

export function readJobOptions(query: Query, optionByParameter: OptionByParameter): EnqueueOptions {
  const entries = Object.entries(optionByParameter).flatMap(([name, option]): [string, string | number][] => {
    const value = option === 'group' ? query.utf8(name) : query.text(name);
    if (value === undefined) return [];
    if (option === 'id' || option === 'group') return [[option, value]];
    if (!/^-?\d{1,16}$/.test(value)) throw badRequest(`${name} must be an integer`);
    return [[option, Number(value)]];
  });
  return Object.fromEntries(entries) as EnqueueOptions;
}
