/** The options of `kv.queue()`, which are defaults for the jobs that are added through that handle. */

/** Options of `kv.queue()`. They apply to `add()`, `schedule()` and `job.call()`, unless the call has its own. */
export interface QueueOptions {
  /**
   * How long a finished job is retained, in ms. During that time its id stays taken and its result can be read.
   * Default: 0.
   */
  readonly keepMs?: number;
  /** The group of the jobs. With one group for all of them, the whole queue runs in order. Default: no group. */
  readonly group?: string;
  /** The longest delay between two attempts, in ms. Default: one day. */
  readonly maxBackoffMs?: number;
}

export type JobDefaults = { readonly [Name in keyof QueueOptions]?: QueueOptions[Name] | undefined };

export function withDefaults<Options extends JobDefaults>(options: Options, defaults: JobDefaults): Options {
  if ((defaults.keepMs ?? defaults.group ?? defaults.maxBackoffMs) === undefined) return options;
  const { group = defaults.group, maxBackoffMs = defaults.maxBackoffMs } = options;
  return { ...options, keepMs: options.keepMs ?? defaults.keepMs, group, maxBackoffMs };
}
