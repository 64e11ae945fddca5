/**
 * Removes generations of the state: those that an install has replaced, and those of installs that ended
 * early.
 */
import type { OrderedStore } from '../../database/ordered-store.js';
import { generationRanges } from './state-records.js';

/** Number of records deleted at a time. */
const PAGE_RECORDS = 512;

/** Deletes generations in the background. If that fails, the next open tries again. */
export function discardGenerations(store: OrderedStore, from: number, through: number): void {
  if (through < from) return;
  const reader = store.range(...generationRanges(from, through));
  const step = (): void => {
    reader.next(PAGE_RECORDS, (error, pairs) => {
      if (error !== null || pairs.length === 0) {
        reader.close();
        if (error === null) store.sweep();
        return;
      }
      const ops = pairs.map(([key, record]) => ({ key, value: null, freed: record.length }));
      store.batch(ops, (failure) => (failure === null ? step() : reader.close()));
    });
  };
  step();
}
