/** Reads the options of a job from the query parameters of the routes that add, schedule and call jobs. */
import {
  type EnqueueOptions,
  JOB_OPTION_NAMES,
  JOB_OPTIONS,
  type JobOptionName,
  parameterOfJobOption,
  SCHEDULE_OPTION_NAMES,
} from '@kvd/store-protocol';
import { badRequest, type Query } from '../../query.js';

export type OptionByParameter = Readonly<Record<string, JobOptionName>>;

const byParameter = (names: readonly JobOptionName[]): OptionByParameter =>
  Object.fromEntries(names.map((name) => [parameterOfJobOption(name), name]));

export const ENQUEUE_PARAMETERS = byParameter(JOB_OPTION_NAMES);
export const SCHEDULE_PARAMETERS = byParameter(SCHEDULE_OPTION_NAMES);
/** `id` would be ambiguous beside the parent's id in the path. */
export const CHILD_PARAMETERS: OptionByParameter = {
  child_id: 'id',
  ...byParameter(JOB_OPTION_NAMES.filter((name) => name !== 'id')),
};

export function readJobOptions(query: Query, optionByParameter: OptionByParameter): EnqueueOptions {
  const entries = Object.entries(optionByParameter).flatMap(([name, option]): [string, string | number][] => {
    const value = option === 'group' ? query.utf8(name) : query.text(name);
    if (value === undefined) return [];
    const { kind } = JOB_OPTIONS[option];
    if (kind === 'text') return [[option, value]];
    if (kind !== 'fraction' && !/^-?\d{1,16}$/.test(value)) throw badRequest(`${name} must be an integer`);
    return [[option, query.number(name) as number]];
  });
  return Object.fromEntries(entries) as EnqueueOptions;
}
