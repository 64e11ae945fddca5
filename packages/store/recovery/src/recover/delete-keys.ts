/**
 * Deletes the keys that the operator names from the state that a disaster recovery has rebuilt, before a new cluster
 * starts from it. This is for keys that trigger a bug in the state machine, and so would make the new cluster fail
 * again (APPLY-FAILURES, "Skipping a command").
 */
import { encodeCommand, NO_ORIGIN } from '@kvd/store-protocol';
import { ApplyError } from '@kvd/log-core';
import type { KvState } from '@kvd/state';
import { applyInternal } from './apply-internal.js';
import { RecoverError } from './recover-error.js';

/**
 * Each key is deleted by an ordinary command in its own slot, so that leases, quotas and queues stay consistent.
 * @throws RecoverError bad-key: there is no such key; apply-failed: deleting it also fails
 */
export async function deleteKeys(state: KvState, keys: readonly Uint8Array[]): Promise<void> {
  const missing = keys.find((key) => key.length === 0 || state.get(key) === null);
  if (missing !== undefined)
    throw new RecoverError('bad-key', `the recovered state has no key ${quoted(missing)}`);
  for (const key of keys) {
    try {
      await applyInternal(state, encodeCommand({ type: 'delete', origin: NO_ORIGIN, key }));
    } catch (error) {
      if (!(error instanceof ApplyError)) throw error;
      throw new RecoverError('apply-failed', `the key ${quoted(key)} cannot be deleted: ${error.message}`);
    }
    if (state.get(key) !== null)
      throw new RecoverError('bad-key', `the state machine rejected the deletion of ${quoted(key)}`);
  }
}

function quoted(key: Uint8Array): string {
  return JSON.stringify(Buffer.from(key).toString());
}
