/** Sets the cluster version of a state under test. */
import type { KvState } from '../src/kv-state.js';
import { apply, IDENTITY } from './helpers.js';

/** The version takes effect in the next slot. */
export async function setClusterVersion(state: KvState, level: number): Promise<void> {
  const members = [{ ...IDENTITY, role: 'voter', address: '127.0.0.1:1' }] as const;
  const replaces = state.model.configurations.at(-1)?.slot ?? 0;
  const configuration = { clusterId: 'cd'.repeat(16), alpha: 1, replaces, members, acceptQuorum: 0, level };
  await apply(state, { type: 'configuration', configuration });
}
