/**
 * When a lease ends, apply needs the records of all its keys. For a lease with many keys they are read from
 * the disk before the slot is applied, as the ranges of range deletions are (delete-ranges.ts).
 */
import type { LeaseId } from '@kvd/protocol';
import type { Done } from '@kvd/replica';
import { keyBytes } from '../../bytes/bytes.js';
import type { OrderedStore } from '../../database/ordered-store.js';
import { asStoreError } from '../../errors.js';
import { checkRecord } from '../state/kv-record.js';
import { generationPrefix, kvKey } from '../state/state-records.js';
import type { Layer } from '../state/write-back.js';
import type { DecodedBatch } from './batches.js';
import type { LoadedRange } from './delete-ranges.js';
import type { LeaseState, LeaseTable } from './leases.js';
import { Victims } from './victims.js';

/** Records read in one turn. */
const PAGE = 512;

/** The leases with at least `keysMin` keys that a batch may end. The keys of others are looked up one by one. */
export function largeLeasesOf({ commands }: DecodedBatch, leases: LeaseTable, keysMin: number): LeaseState[] {
  const ids = new Set<LeaseId>();
  for (const decoded of commands) {
    const inner = decoded.type === 'keyed' ? decoded.inner : decoded;
    if (inner.type !== 'plain') continue;
    const { command } = inner;
    if (command.type === 'lease-revoke') ids.add(command.lease);
    if (command.type === 'expire-leases') for (const lease of command.leases) ids.add(lease);
  }
  const found = [...ids].flatMap((id) => leases.get(id) ?? []);
  return found.filter(({ keys }) => keys.size >= keysMin);
}

/** Reads the records of the leases' keys that are in no layer. */
export function loadLeased(
  store: OrderedStore,
  generation: number,
  layers: readonly Layer[],
  leases: readonly LeaseState[],
  done: Done<ReadonlyMap<LeaseId, LoadedRange>>,
): void {
  const prefix = generationPrefix(generation);
  const reader = store.range();
  const loaded = new Map<LeaseId, LoadedRange>();
  const end = (error: Error | null): void => {
    reader.close();
    done(error, loaded);
  };
  const next = (index: number): void => {
    const lease = leases[index];
    if (lease === undefined) return end(null);
    const isOnDisk = (key: string): boolean => layers.every((layer) => layer.get(key) === undefined);
    const keys = [...lease.keys].filter(isOnDisk).sort();
    const victims = new Victims();
    const page = (from: number): void => {
      const some = keys.slice(from, from + PAGE);
      if (some.length === 0) {
        loaded.set(lease.id, { victims, layers });
        return next(index + 1);
      }
      const onDisk = some.map((key) => kvKey(prefix, key));
      reader.getMany(onDisk, (error, records) => {
        if (error !== null) return end(error);
        try {
          for (const [i, key] of some.entries()) {
            const record = records[i];
            if (record !== undefined) victims.add(key, checkRecord(keyBytes(key), record));
          }
        } catch (thrown) {
          return end(asStoreError(thrown));
        }
        page(from + PAGE);
      });
    };
    page(0);
  };
  next(0);
}
