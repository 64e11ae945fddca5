/**
 * Detects copies of keys that can change what a queue does. A group or a link between jobs spans several keys, and the
 * state machine acts on whichever of them exist (WORKFLOWS.md, "Bounded work").
 */
const LINKED_KEY = /^kvd\/queue\/[^/]+\/(?:group|wait|parent)\//;
const FIRST_BYTE = 'k'.charCodeAt(0);

export const LINKED_KEYS_WARNING =
  'keys of job groups, waits or child jobs are copied in several transactions, so these jobs may run out of order ' +
  'or lose their children; to copy queues intact, restore a backup';

/** True for a key of the kind `group`, `wait` or `parent`. */
export function isLinkedJobKey(key: Uint8Array): boolean {
  return key[0] === FIRST_BYTE && LINKED_KEY.test(Buffer.from(key).toString('latin1'));
}
