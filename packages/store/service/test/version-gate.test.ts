/** The check of a request against the cluster version, while a cluster is being bootstrapped. */
import type { PaxosNode } from '@kvd/paxos';
import { CLUSTER_VERSION, NO_TOKEN, type Request } from '@kvd/protocol';
import { test } from 'tap';
import { ClusterVersionManager } from '../../../log/core/src/membership/cluster-version-manager.js';
import type { Neighbors } from '../../../log/core/src/peers/neighbors.js';
import { VersionGate } from '../src/requests/version-gate.js';

const preference = {
  type: 'members',
  change: { type: 'prefer-leader', sites: ['berlin'] },
} as unknown as Request;

function checkBeforeBootstrap(isLeading: boolean): string {
  const node = {
    history: { isBootstrapped: false },
    isLeading,
    isEstablished: false,
  } as unknown as PaxosNode;
  const self = { replicaId: 1, incarnation: 'a' };
  const versions = new ClusterVersionManager(CLUSTER_VERSION, self, {} as Neighbors, () => node);
  return new VersionGate({ node, versions, neighbors: {} as Neighbors }).checkRequest(preference, NO_TOKEN)
    .type;
}

test('the first leader holds back a request that needs a cluster version, until that version is chosen', async (t) => {
  t.equal(checkBeforeBootstrap(true), 'undecided');
  t.equal(checkBeforeBootstrap(false), 'passed', 'any other replica leaves the decision to the leader');
});
