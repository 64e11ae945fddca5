/**
 * Saves the member list in the browser, so that a reloaded page can fail over if its own replica is unresponsive. The
 * addresses are not secret.
 */
import type { Member } from '../api/types.js';
import { persistedSignal } from '../ui/persisted-signal.js';

interface SavedMembership {
  readonly clusterId: string;
  /** The replica that served the page. */
  readonly servedBy: number;
  readonly members: readonly Pick<Member, 'id' | 'address' | 'role'>[];
}

const savedReplicas = persistedSignal('kvd-replicas');

export function savedMembership(): SavedMembership | null {
  return JSON.parse(savedReplicas.peek() || 'null');
}

export function saveMembership(clusterId: string, servedBy: number, members: readonly Member[]): void {
  const membership: SavedMembership = {
    clusterId,
    servedBy,
    members: members.map(({ id, address, role }) => ({ id, address, role })),
  };
  savedReplicas.value = JSON.stringify(membership);
}
