/** How the builders of operations take a queue: by its name, or as the object that `kv.queue()` returns. */

/** A queue's name, or the result of `kv.queue()`. */
export type QueueReference = string | { readonly name: string };

/**
 * The type of the data that a queue takes: that of `kv.queue<Data>()`, and `unknown` for a name.
 *
 * @hidden
 */
export type DataOfQueue<Queue> = Queue extends { add(data: infer Data): unknown } ? Data : unknown;

/** The caller validates the result. */
export function queueNameOf(queue: QueueReference): string {
  return typeof queue === 'object' && queue !== null ? queue.name : queue;
}
