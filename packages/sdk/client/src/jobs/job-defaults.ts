/** The options of `kv.queue()`, which are defaults for the jobs that are added through that handle. */
import { type EnqueueOptions, QUEUE_OPTION_NAMES, type QueueOptions } from '@kvd/store-protocol';

export function withDefaults<Options extends QueueOptions>(
  options: Options,
  defaults: QueueOptions,
): Options {
  let merged = options;
  for (const name of QUEUE_OPTION_NAMES) {
    const value = (defaults as EnqueueOptions)[name];
    if (value !== undefined && (options as EnqueueOptions)[name] === undefined)
      merged = { ...merged, [name]: value };
  }
  return merged;
}
