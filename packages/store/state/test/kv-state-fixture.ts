/** Helpers for the tests that apply commands to a state. */
import type { KvState } from '../src/kv-state.js';
import { one } from './fresh-store.js';
import { text } from './helpers.js';

export async function openSession(state: KvState, clusterMs = 0): Promise<number> {
  const result = await one(state, { type: 'open-session' }, clusterMs);
  if (result.type !== 'session') throw new Error('no session');
  return result.session;
}

export const keysOf = (entries: readonly { readonly key: Uint8Array }[]): string[] =>
  entries.map(({ key }) => text(key));
