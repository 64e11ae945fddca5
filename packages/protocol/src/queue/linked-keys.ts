/**
 * Helps to copy a queue's keys in several transactions, which can change what the queue does. A group or a link between
 * jobs spans several keys, and the state machine acts on whichever of them exist (WORKFLOWS.md, "Bounded work").
 */
import { parseRecordJson } from '../json/json-scan.js';

const LINKED_KEY = /^kvd\/queue\/[^/]+\/(?:group|wait|parent)\//;
const GROUP_KEY = /^kvd\/queue\/[^/]+\/group\//;
const FIRST_BYTE = 'k'.charCodeAt(0);

export const LINKED_KEYS_WARNING =
  'keys of job groups, waits or child jobs are copied in several transactions, so these jobs may run out of order ' +
  'or lose their children; to copy queues intact, restore a backup';

/** True for a key of the kind `group`, `wait` or `parent`. */
export function isLinkedJobKey(key: Uint8Array): boolean {
  return key[0] === FIRST_BYTE && LINKED_KEY.test(Buffer.from(key).toString('latin1'));
}

/**
 * Holds back the keys `group/ID` of a copy, so that they can be written last. In key order they precede `job/ID`, and the
 * dispatcher deletes a `group/ID` whose job does not exist, which would lose the job.
 */
export class DeferredGroupKeys<Item> {
  private readonly byKey = new Map<string, { readonly item: Item; readonly sequence: number }>();

  /** Keeps `item` and returns true if `key` is of the kind `group`. It replaces an earlier item for that key. */
  defer(key: Uint8Array, value: Uint8Array, item: Item): boolean {
    const text = key[0] === FIRST_BYTE ? Buffer.from(key).toString('latin1') : '';
    if (!GROUP_KEY.test(text)) return false;
    const { place } = (parseRecordJson(Buffer.from(value).toString()) ?? {}) as { readonly place?: unknown };
    this.byKey.set(text, { item, sequence: typeof place === 'number' ? place : 0 });
    return true;
  }

  /** The items in the order in which their jobs were added. */
  inOrder(): Item[] {
    return [...this.byKey.values()].sort((a, b) => a.sequence - b.sequence).map(({ item }) => item);
  }
}
