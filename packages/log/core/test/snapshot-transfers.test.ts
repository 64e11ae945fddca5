/** Which peer a replica asks for a snapshot. */
import type { ReplicaId } from '@kvd/paxos';
import { test } from 'tap';
import { StateManager, type StateManagerDependencies } from '../src/state/state-manager.js';
import type { PeerMessage } from '../src/wire/peer-messages.js';

/** The state manager of replica 3, which is connected to replicas 1 and 2. It adds each peer that it asks to `asked`. */
function managerOf(asked: ReplicaId[]): StateManager {
  const ignore = (): void => undefined;
  return new StateManager({
    options: { tickMs: 10, heartbeatMs: 100, electionTimeoutMs: 1000, snapshotSlots: 100 },
    ports: { state: { appliedThrough: 0, createInstaller: () => ({ abort: ignore }) }, random: () => 0 },
    service: {},
    tracer: { event: ignore },
    node: { chosenThrough: 0, history: {}, step: ignore },
    neighbors: { ids: [1, 2] },
    traffic: { send: (to: ReplicaId, { type }: PeerMessage) => type === 'snapshot-fetch' && asked.push(to) },
    toTicks: (ms: number) => ms / 10,
  } as unknown as StateManagerDependencies);
}

test('a peer that has refused a snapshot is passed over once, and then asked again', (t) => {
  const asked: ReplicaId[] = [];
  const manager = managerOf(asked);
  manager.startSnapshot(1);
  manager.onPeerMessage(1, { type: 'snapshot-gone', snapshotId: 0 });
  manager.startSnapshot(1);
  // Replica 2 does not refuse, but lags as well.
  manager.receiver.abort('the current state is not older than the snapshot');
  manager.startSnapshot(1);
  t.same(asked, [1, 2, 1]);
  t.end();
});
