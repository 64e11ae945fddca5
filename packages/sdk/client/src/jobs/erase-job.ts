/** Implements `queue.erase()`. It first erases the relatives that only the history links to the job (job-relatives.ts). */
import {
  checkNoCompensationDue,
  findJobRelatives,
  type JobErasureTarget,
  type JobRelatives,
  jobTargetOf,
  KvdError,
  type VersionReader,
  withCause,
} from '@kvd/store-protocol';
import { checkFlag, checkObject, commonOptionsOf } from '../checks.js';
import {
  checkEraseOptions,
  countKeys,
  erase,
  type EraseOptions,
  type EraseResult,
  type ErasureCount,
} from '../erasures.js';
import type { Reads } from '../reads.js';
import type { Caller } from '../requests/caller.js';
import type { ClusterVersionCache } from './cluster-version.js';
import { warn } from './warn.js';

/** Options of `queue.erase()`. */
export interface EraseJobOptions<DryRun extends boolean = false> extends EraseOptions<DryRun> {
  /** Erases the job even if it, or a descendant, has a compensation due. That compensation then never runs. Default: false. */
  readonly force?: boolean;
}

type HistoryReads = Pick<Reads, 'get' | 'scan' | 'history' | 'compactRevisionOf'>;

const NO_RELATIVES: JobRelatives = { relatives: [], isPartial: false };

export async function eraseJob(
  caller: Caller,
  reads: HistoryReads,
  version: ClusterVersionCache,
  job: JobErasureTarget,
  jobOptions: EraseJobOptions<boolean>,
): Promise<EraseResult | ErasureCount> {
  const { force, ...eraseOptions } = checkObject('options', jobOptions);
  checkEraseOptions(eraseOptions);
  const { dryRun, ...options } = eraseOptions;
  const isForced = checkFlag('force', force);
  // erase() reports what is wrong with an invalid id.
  const { relatives, isPartial } =
    jobTargetOf(job) === null ? NO_RELATIVES : await familyOf(reads, job, options, isForced);
  if (dryRun) return countKeys(caller, [job, ...relatives.map(({ target }) => target)], options);
  const insists = await version.needsForce(isForced, options);
  const earlier: EraseResult[] = [];
  try {
    for (const { target, isLinked } of relatives)
      if (!isLinked) earlier.push(await erase<false>(caller, target, { ...options, wait: false }, insists));
    const result = await erase<false>(caller, job, options, insists);
    const erased = earlier.reduce((sum, each) => sum + each.erased, result.erased);
    return { ...result, erased, ...(isPartial && { childrenUnknown: true }) };
  } catch (error) {
    if (earlier.length === 0 || !(error instanceof KvdError) || error.outcome === 'unknown') throw error;
    const message = `${error.message}; some related jobs were erased before: repeat the call for the rest`;
    throw withCause(new KvdError(error.code, message, 'unknown'), error);
  }
}

async function familyOf(
  reads: HistoryReads,
  job: JobErasureTarget,
  options: EraseOptions,
  isForced: boolean,
): Promise<JobRelatives> {
  const readOptions = { ...commonOptionsOf(options), consistency: 'linearizable' } as const;
  const reader: VersionReader = {
    get: (key) => reads.get(key, readOptions),
    current: (range) => reads.scan({ ...range, ...readOptions }),
    async *former(range) {
      for await (const { events } of reads.history({ ...range, ...readOptions }))
        yield* events.flatMap(({ previous }) => previous ?? []);
    },
    compactRevision: ({ from }) => reads.compactRevisionOf(from, readOptions),
  };
  try {
    const family = await findJobRelatives(reader, job);
    if (!isForced)
      await checkNoCompensationDue(reader, [job, ...family.relatives.map(({ target }) => target)]);
    return family;
  } catch (error) {
    if (!(error instanceof KvdError && error.code === 'KVD_FORBIDDEN')) throw error;
    // The permission to erase does not include reading.
    warn(
      `the history cannot be searched for former children and parents of job '${job.id}'`,
      error,
      error.code,
    );
    return { ...NO_RELATIVES, isPartial: true };
  }
}
