/** Creates an empty state in memory, for tests and the playground. */
import { MemoryContent, MemoryStore, type Schedule, scheduleMicrotask } from '@kvd/storage';
import { DEFAULT_STATE_OPTIONS, type KvStateOptions } from './kv-state-options.js';
import { KvState } from './kv-state.js';
import { initialStateOps, freshState } from './persistence/state-loader.js';

export function createMemoryState(
  schedule: Schedule = scheduleMicrotask,
  options: KvStateOptions = DEFAULT_STATE_OPTIONS,
): KvState {
  const content = new MemoryContent();
  content.apply(initialStateOps());
  return new KvState(new MemoryStore(content, schedule), freshState(), options);
}
