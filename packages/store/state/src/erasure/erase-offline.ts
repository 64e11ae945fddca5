/** Repeats an erasure on a state that has no log, such as one that is being restored from an older backup. */
import {
  type Entry,
  type Erasure,
  type ErasureTarget,
  rangesOfErasure,
  type ScanPage,
  type ScanRequest,
} from '@kvd/store-protocol';
import { asPromise, keyText, run } from '@kvd/storage';
import { NO_IDEMPOTENCY_KEY } from '../apply/command-context.js';
import { PLAIN_SCAN } from '../kv/key-range.js';
import type { KeyRecordChange } from '../kv/kv-record.js';
import { scanState } from '../kv/scan.js';
import type { KvState } from '../kv-state.js';

/** `id` is kept if it is above the state's last erasure. Otherwise the erasure gets the next id. */
export type RepeatedErasure = Pick<Erasure, 'target' | 'principal' | 'reason' | 'wallMs'> &
  Partial<Pick<Erasure, 'id'>>;

/**
 * Applies the erasure in memory, in a new revision but without a slot, and returns its record. No permission, cluster
 * version or size limit applies. Nothing else may change the state meanwhile. Afterward, `KvState.openFlushed()` or
 * `vacuumOffline()` writes it to disk.
 */
export async function eraseOffline(
  state: KvState,
  { id = 0, target, principal, reason, wallMs }: RepeatedErasure,
): Promise<Erasure> {
  const { model } = state;
  const deletions: KeyRecordChange[] = [];
  for await (const entry of storedKeysIn(state, target)) {
    const key = keyText(entry.key);
    deletions.push({ key, before: model.keySpace.recordToSupersede(key), after: null });
  }
  model.slotClusterVersion = model.clusterVersionAt(model.appliedThrough + 1);
  model.queues.setClusterVersion(model.slotClusterVersion, model.keySpace);
  const { lastId } = model.erasures;
  state.slotApplier.commands.erasures.commit(Math.max(id, lastId + 1), target, deletions, {
    wallMs,
    session: 0,
    sequence: 0,
    idempotencyKey: NO_IDEMPOTENCY_KEY,
    principal,
    reason,
    clusterMs: model.historyClusterMs,
  });
  model.auth.accounts.writeChanged();
  model.expiry.endSlot();
  return model.erasures.list(lastId, 1)[0] as Erasure;
}

/** Yields the target's keys without their values. It includes the expired keys, which reads hide but a state still has. */
export async function* storedKeysIn({ store, model }: KvState, target: ErasureTarget): AsyncGenerator<Entry> {
  for (const range of rangesOfErasure(target)) {
    for (let from: Uint8Array | null = range.from; from !== null;) {
      const request: ScanRequest = { ...PLAIN_SCAN, from, to: range.to, keysOnly: true };
      const page: ScanPage = await asPromise<ScanPage>((done) => run(store, scanState(model, request), done));
      yield* page.entries;
      from = page.next;
    }
  }
}

/** Flushes the state, and deletes all erased versions from its databases. Their files may still contain the bytes. */
export function vacuumOffline(state: KvState): Promise<void> {
  return asPromise<void>((done) => state.flushAndVacuum(done));
}
