/** Finds the commands of slots without a machine. */
import type { SlotEntry } from '@kvd/paxos';
import { KvdError } from '@kvd/protocol';
import { type EncodedCommand, entriesInSlot } from '../wire.js';
import type { Machine } from '../machine.js';
import type { AppliedSlot } from '../command-index/index-records.js';
import { MachineDriver } from '../driver/machine-driver.js';
import type { Metadata } from '../metadata/metadata.js';
import { SlotApplier, type SlotApplierDependencies } from './slot-applier.js';

/** Has every version, and is never called. */
const ABSENT_MACHINE: Machine = {
  version: Number.MAX_SAFE_INTEGER,
  apply: () => undefined,
  snapshot: () => [],
  restore: () => undefined,
};

/**
 * Numbers the commands without executing them, as for a machine that has them all. The function that it returns applies the next
 * slot to the metadata, and returns its record, or null if it has no commands. `onRecord` also gets the bytes that count for retention.
 */
export function createNumberer(
  metadata: Metadata,
  options: SlotApplierDependencies['options'] = {},
  onRecord?: (applied: AppliedSlot, bytes: number) => void,
): (entry: Pick<SlotEntry, 'slot' | 'value'>) => AppliedSlot | null {
  const driver = new MachineDriver(ABSENT_MACHINE, null);
  driver.index = Number.POSITIVE_INFINITY;
  let latest: AppliedSlot | null = null;
  const add = (applied: AppliedSlot, bytes: number): void => {
    latest = applied;
    onRecord?.(applied, bytes);
  };
  const applier = new SlotApplier({ metadata, driver, commands: { add }, options });
  return ({ slot, value }) => {
    // It never pauses, so one step applies the whole slot.
    applier.apply(slot, value).next();
    return latest?.slot === slot ? latest : null;
  };
}

/** @throws KvdError KVD_STORAGE */
export function appliedCommandsOf(
  { slot, firstIndex, lastIndex, skipped }: AppliedSlot,
  batch: Uint8Array,
): readonly EncodedCommand[] {
  const entries = entriesInSlot({ type: 'batch', bytes: batch });
  const all = entries.flatMap((entry) => ('commands' in entry ? entry.commands : []));
  const positions = new Set(skipped);
  const applied = positions.size === 0 ? all : all.filter((_, position) => !positions.has(position));
  if (applied.length === lastIndex - firstIndex + 1) return applied;
  throw new KvdError('KVD_STORAGE', `slot ${slot} of the log does not have the commands that were applied`);
}
