/**
 * Deletes the keys that the operator names from the state that a disaster recovery has rebuilt, before a new cluster
 * starts from it. This is for keys that trigger a bug in the state machine, and so would make the new cluster fail
 * again (APPLY-FAILURES, "Skipping a command").
 */
import { encodeCommand, NO_ORIGIN, INTERNAL_TOKEN } from '@kvd/protocol';
import { ApplyError, encodeBatch, NO_LEADER } from '@kvd/replica';
import { applyOffline, type KvState } from '@kvd/state';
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
    const plain = encodeCommand({ type: 'delete', origin: NO_ORIGIN, key });
    // `asked` is the envelope that attaches an auth token to a command. INTERNAL_TOKEN is kvd's own.
    const command = state.authState.enabled
      ? encodeCommand({ type: 'asked', token: INTERNAL_TOKEN, command: plain })
      : plain;
    // No leader proposes this batch. Cluster time never goes back, so 0 leaves it unchanged.
    const bytes = encodeBatch({ ballot: NO_LEADER, clusterMs: 0, wallMs: Date.now(), commands: [command] });
    try {
      await applyOffline(state, { slot: state.appliedThrough + 1, value: { type: 'batch', bytes } });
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
