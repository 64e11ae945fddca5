/** Equality of values. A proposer must detect when another ballot has won a slot that it proposed in. */
import { clusterVersionOf } from './configuration.js';
import type { Configuration, Placement, Value } from './types.js';

export function sameValue(a: Value, b: Value): boolean {
  if (a === b) return true;
  switch (a.type) {
    case 'noop':
      return b.type === 'noop';
    case 'batch':
      return b.type === 'batch' && sameBytes(a.bytes, b.bytes);
    case 'configuration':
      return b.type === 'configuration' && sameConfiguration(a.configuration, b.configuration);
  }
}

function sameBytes(a: Uint8Array, b: Uint8Array): boolean {
  return a.length === b.length && a.every((byte, i) => byte === b[i]);
}

export function sameConfiguration(a: Configuration, b: Configuration): boolean {
  return (
    a.clusterId === b.clusterId &&
    a.alpha === b.alpha &&
    a.replaces === b.replaces &&
    a.acceptQuorum === b.acceptQuorum &&
    clusterVersionOf(a) === clusterVersionOf(b) &&
    samePlacement(a.placement, b.placement) &&
    a.members.length === b.members.length &&
    a.members.every((member, i) => {
      const other = b.members[i];
      return (
        other?.replicaId === member.replicaId &&
        other.incarnation === member.incarnation &&
        other.role === member.role &&
        other.promoteTo === member.promoteTo &&
        other.replaces === member.replaces &&
        other.address === member.address
      );
    })
  );
}

function samePlacement(a: Placement | undefined, b: Placement | undefined): boolean {
  if (a === undefined || b === undefined) return a === b;
  return (
    a.preferredSites.length === b.preferredSites.length &&
    a.preferredSites.every((site, i) => site === b.preferredSites[i]) &&
    a.sites.length === b.sites.length &&
    a.sites.every(({ replicaId, site }, i) => replicaId === b.sites[i]?.replicaId && site === b.sites[i].site)
  );
}
