/** Applies one of kvd's own commands to the state that a disaster recovery has rebuilt, in an additional slot. */
import { encodeCommand, INTERNAL_TOKEN } from '@kvd/store-protocol';
import { encodeBatch, NO_LEADER } from '@kvd/log-core';
import { applyOffline, type KvState } from '@kvd/state';

/** @throws ApplyError */
export function applyInternal(state: KvState, plain: Uint8Array): Promise<void> {
  // `asked` is the envelope that attaches an auth token to a command. INTERNAL_TOKEN is kvd's own.
  const command = state.authState.enabled
    ? encodeCommand({ type: 'asked', token: INTERNAL_TOKEN, command: plain })
    : plain;
  // No leader proposes this batch. Cluster time never goes back, so 0 leaves it unchanged.
  const bytes = encodeBatch({ ballot: NO_LEADER, clusterMs: 0, wallMs: Date.now(), commands: [command] });
  return applyOffline(state, { slot: state.appliedThrough + 1, value: { type: 'batch', bytes } });
}
