/**
 * Below capability `scoped-erasure`, erasing the prefix `k`, `kv` or `kvd` also erases the system keyspace. The record
 * of such an erasure keeps that meaning after an upgrade, because the versions that it covered are gone.
 */
import { supports } from '../capabilities.js';
import { prefixEnd } from '../prefix.js';
import { crossesSystemKeyspace } from '../system-keyspace.js';
import type { ErasureTarget } from './erasures.js';

/** True if older clusters would give this target another meaning. */
export function omitsSystemKeys(target: ErasureTarget): boolean {
  if (target.type !== 'prefix' || target.includesSystemKeys === true) return false;
  return crossesSystemKeyspace({ from: target.prefix, to: prefixEnd(target.prefix) });
}

/** The target as older clusters understand it. */
export function unscopedTarget(target: ErasureTarget): ErasureTarget {
  return target.type === 'prefix' && omitsSystemKeys(target)
    ? { ...target, includesSystemKeys: true }
    : target;
}

/** What the target of a command means at this cluster version. */
export function erasureTargetAt(target: ErasureTarget, clusterVersion: number): ErasureTarget {
  return supports(clusterVersion, 'scoped-erasure') ? target : unscopedTarget(target);
}
