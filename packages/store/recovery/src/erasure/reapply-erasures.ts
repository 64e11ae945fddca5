/**
 * Applies erasures again to a state that has been rebuilt in a scratch directory, with their original time, author and
 * reason. The new cluster is then created from the current records only, so no erased byte reaches its directories.
 */
import { type Configuration, clusterVersionOf } from '@kvd/paxos';
import {
  type Capability,
  type Erasure,
  type ErasureTarget,
  omitsSystemKeys,
  rangesOfErasure,
  supports,
  versionOf,
} from '@kvd/store-protocol';
import { applyOffline, eraseOffline, flushOffline, type KvState, storedKeysIn } from '@kvd/state';
import type { CheckedBackup } from '../backup/backup-decoder.js';
import { type MissingErasure, missingErasures, type RestorePoint } from './missing-erasures.js';

/** The state is flushed when this many keys have changed in memory. */
const FLUSH_KEYS = 20_000;

/** Stands in for the configuration of a salvaged state that has lost it. The new cluster gets its own. */
const LOST_CONFIGURATION: Configuration = {
  clusterId: '0'.repeat(32),
  alpha: 1,
  replaces: 0,
  members: [{ replicaId: 1, role: 'voter', incarnation: '0'.repeat(32), address: 'unknown:1' }],
  acceptQuorum: 0,
};

export interface ReappliedErasures {
  /** The number of erasures that the state did not contain. */
  readonly applied: number;
  /** The number of keys that they deleted. */
  readonly erasedKeys: number;
  /** The number of keys that they cover, but that were kept because they were written after the erasure. */
  readonly keptKeys: number;
  /** The cluster version that the state had, if it was too low for erasures and has been raised. Otherwise null. */
  readonly raisedFromVersion: number | null;
  /** The cluster version that the erasures require. */
  readonly requiredVersion: number;
}

/** @param wallMs as in RestorePoint */
export function restorePointOf(state: KvState, wallMs: number | null): RestorePoint {
  return {
    revision: state.revision,
    wallMs,
    erasures: state.erasures.list(0, state.erasures.lastId),
    clusterId: state.configurations.at(-1)?.configuration.clusterId,
    forgottenThrough: state.model.erasures.forgotten?.revision ?? 0,
  };
}

export function restorePointOfBackup({ header, erasures, forgottenThrough }: CheckedBackup): RestorePoint {
  const { head, wallMs, clusterId } = header;
  return { revision: head.revision, wallMs, erasures, clusterId, forgottenThrough };
}

/**
 * Applies the erasures in the lists that the state does not contain yet.
 * @param point describes the state as it was restored
 */
export async function reapplyErasures(
  state: KvState,
  point: RestorePoint,
  ...lists: readonly (readonly Erasure[])[]
): Promise<ReappliedErasures> {
  const missing = missingErasures(point, ...lists);
  const version = clusterVersionOf(state.configurations.at(-1)?.configuration);
  const capability = missing.some(({ erasure }) => omitsSystemKeys(erasure.target))
    ? 'scoped-erasure'
    : 'erasure';
  if (missing.length > 0) await enableErasures(state, capability);
  const keysBefore = state.keys;
  let keptKeys = 0;
  const earlier: Erasure[] = [];
  for (const each of missing) {
    const { targets, kept } = await targetsOf(state, each);
    keptKeys += kept;
    if (kept > 0) earlier.push(each.erasure);
    for (const target of targets) {
      await eraseOffline(state, { ...each.erasure, target });
      if (state.dirtyRecords >= FLUSH_KEYS) await flushOffline(state);
    }
  }
  // A record at a new revision would cover the kept keys (E1), so these erasures are recorded at their own.
  if (earlier.length > 0) {
    state.model.erasures.insertEarlier(earlier, state.revision);
    state.slotApplier.commands.exactlyOnce.redact(earlier.flatMap(({ target }) => rangesOfErasure(target)));
    // This creates no revision, so a snapshot would not flush it by itself.
    await flushOffline(state);
  }
  const raisedFromVersion = missing.length > 0 && !supports(version, capability) ? version : null;
  return {
    applied: missing.length,
    erasedKeys: keysBefore - state.keys,
    keptKeys,
    raisedFromVersion,
    requiredVersion: versionOf(capability),
  };
}

/**
 * Raises the cluster version as an upgrade does, by a configuration that takes effect after alpha slots.
 * Why safe: the new cluster has no members yet.
 */
async function enableErasures(state: KvState, capability: Capability): Promise<void> {
  const latest = state.configurations.at(-1);
  if (!supports(clusterVersionOf(latest?.configuration), capability)) {
    const configuration: Configuration = {
      ...(latest?.configuration ?? LOST_CONFIGURATION),
      replaces: latest?.slot ?? 0,
      level: versionOf(capability),
    };
    const slot = state.appliedThrough + 1;
    await applyOffline(state, { slot, value: { type: 'configuration', configuration } });
  }
  while (!supports(state.model.clusterVersionAt(state.appliedThrough + 1), capability))
    await applyOffline(state, { slot: state.appliedThrough + 1, value: { type: 'noop' } });
}

/** What to erase so that the keys written after the erasure remain, and the number of those keys. */
async function targetsOf(
  state: KvState,
  { erasure: { target }, erasesBelow }: MissingErasure,
): Promise<{ readonly targets: readonly ErasureTarget[]; readonly kept: number }> {
  const whole = { targets: [target], kept: 0 };
  if (erasesBelow === Number.POSITIVE_INFINITY) return whole;
  const older: ErasureTarget[] = [];
  let kept = 0;
  for await (const { key, modRevision, createRevision } of storedKeysIn(state, target)) {
    // The queue rewrites a job's records with the same data, so it is their creation that counts.
    const revision = target.type === 'job' ? createRevision : modRevision;
    if (revision < erasesBelow) older.push({ type: 'key', key: Buffer.from(key) });
    else kept += 1;
  }
  if (kept === 0 || (target.type === 'job' && older.length > 0)) return whole;
  return { targets: older, kept };
}
