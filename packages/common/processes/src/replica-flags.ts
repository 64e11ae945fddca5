/** The flags that tell a replica of a local cluster who it is, where its data is, and how to find the others. */

export interface InitialMember {
  readonly id: number;
  /** HOST:PORT. */
  readonly address: string;
  readonly isWitness?: boolean;
}

export type Discovery =
  | { readonly type: 'bootstrap'; readonly members: readonly InitialMember[] }
  /** The replica listens on `address`, and asks the replicas at `others` to let it join. */
  | { readonly type: 'join'; readonly address: string; readonly others: readonly string[] };

export function replicaFlags(id: number, dataDir: string, discovery: Discovery): string[] {
  const discoveryFlags =
    discovery.type === 'bootstrap'
      ? ['--peers', discovery.members.map(peerEntry).join(',')]
      : ['--join', discovery.others.join(','), '--listen', discovery.address];
  return ['--id', String(id), ...discoveryFlags, '--data', dataDir];
}

function peerEntry({ id, address, isWitness }: InitialMember): string {
  return `${id}=${address}${isWitness === true ? '/witness' : ''}`;
}
