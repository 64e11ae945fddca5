/** The initial members with which a cluster is bootstrapped, and the addresses on which machines listen. */
import { WITNESS_SUFFIX } from '@kvd/store-protocol';
import type { InitialReplica } from '@kvd/log-core';
import type { Plan } from '../plan/plan.js';

export interface InitialMembers {
  readonly replicas: readonly InitialReplica[];
  /** The initial members, in the format that an operator uses in kvd's configuration. */
  readonly list: string;
}

export function initialMembersOf({ replicas: count, witnesses }: Plan): InitialMembers {
  const replicas = Array.from({ length: count }, (_, i): InitialReplica => {
    const id = i + 1;
    return { id, address: addressOf(id), role: witnesses.includes(id) ? 'witness' : 'voter' };
  });
  const list = replicas
    .map(({ id, address, role }) => `${id}=${address}${role === 'witness' ? WITNESS_SUFFIX : ''}`)
    .join(',');
  return { replicas, list };
}

/** The address of a machine, by its number. */
export function addressOf(number: number): string {
  return `10.0.0.${number}:15000`;
}
