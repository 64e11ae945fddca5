/** Which peer a replica asks for a snapshot. */
import type { ReplicaId } from '@kvd/paxos';
import { test } from 'tap';
import {
  SnapshotTransfers,
  type SnapshotTransfersDependencies,
  type SnapshotTransfersHandler,
} from '../src/state/snapshot-transfers.js';
import type { PeerMessage } from '../src/wire/peer-messages.js';

/** The transfers of replica 3, which is connected to replicas 1 and 2. Each peer that it asks is added to `asked`. */
function transfersOf(asked: ReplicaId[]): SnapshotTransfers {
  const ignore = (): void => undefined;
  return new SnapshotTransfers(
    {
      options: { tickMs: 10, heartbeatMs: 100, electionTimeoutMs: 1000, snapshotSlots: 100 },
      ports: { state: { appliedThrough: 0, createInstaller: () => ({ abort: ignore }) }, random: () => 0 },
      service: {},
      tracer: { event: ignore },
      node: { chosenThrough: 0, configurations: {}, step: ignore },
      neighbors: { ids: [1, 2] },
      traffic: {
        send: (to: ReplicaId, { type }: PeerMessage) => type === 'snapshot-fetch' && asked.push(to),
      },
      toTicks: (ms: number) => ms / 10,
    } as unknown as SnapshotTransfersDependencies,
    { mayReceive: () => true, onAborted: ignore } as unknown as SnapshotTransfersHandler,
  );
}

test('a peer that has refused a snapshot is passed over once, and then asked again', (t) => {
  const asked: ReplicaId[] = [];
  const transfers = transfersOf(asked);
  transfers.request(1);
  transfers.onPeerMessage(1, { type: 'snapshot-gone', snapshotId: 0 });
  transfers.request(1);
  // Replica 2 does not refuse, but lags as well.
  transfers.receiver.abort('the current state is not older than the snapshot');
  transfers.request(1);
  t.same(asked, [1, 2, 1]);
  t.end();
});
