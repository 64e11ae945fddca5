/**
 * Tests that replicas learn which members have a full disk, and clear that status once the member has free space again.
 */
import type { ReplicaApi } from '@kvd/store-service';
import { test } from 'tap';
import { until } from '../../../../test/support/kvd-process.js';
import { FullDiskTracker } from '../src/etcd/full-disk-tracker.js';
import { FakeReplica } from './fake-replica.js';

test('a full disk is reported to all members until it has free space', async (t) => {
  const full = new Set<number>();
  const disks = new Map<number, FullDiskTracker>();
  for (const id of [1, 2, 3]) {
    const replica: Pick<ReplicaApi, 'status' | 'sendToHost'> = {
      status() {
        const status = new FakeReplica().status();
        const members = [1, 2, 3].map((member) => ({
          id: member,
          address: '',
          role: 'voter' as const,
          incarnation: '',
          connected: true,
          chosenThrough: 0,
          level: 1,
        }));
        return { ...status, id, members };
      },
      sendToHost(to, topic) {
        disks.get(to)?.onHostMessage(id, topic);
        return true;
      },
    };
    const own = new FullDiskTracker(replica, () => full.has(id), 10);
    t.teardown(() => own.stop());
    disks.set(id, own);
  }
  const agree = (...members: number[]): Promise<void> =>
    until(
      () => [...disks.values()].every((each) => each.members().join() === members.join()),
      `all to know of ${members.join()}`,
    );
  await agree();
  full.add(2);
  await agree(2);
  full.add(3);
  await agree(2, 3);
  full.clear();
  await agree();
});
