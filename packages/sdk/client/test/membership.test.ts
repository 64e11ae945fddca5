/** Tests a group member that leaves while it is rejoining. */
import { type Command, decodeCommand } from '@kvd/store-protocol';
import t, { type Test } from 'tap';
import { setUp, until } from './support/set-up.js';

/**
 * Sets up a member whose key was deleted. Its next command of the given type is applied, but the response is withheld
 * until `answer` is called.
 */
async function enterAgain(t: Test, type: Command['type']) {
  const { cluster, kv } = await setUp(t, 1);
  const replica = cluster.replica(1);
  const member = await kv.group('g').join();
  await until(() => replica.watches.length > 0);
  let answer: (() => void) | null = null;
  replica.misbehave = (request, reply) => {
    if (answer !== null || request.type !== 'mutate' || decodeCommand(request.command).type !== type)
      return false;
    const response = replica.answer(request);
    answer = () => reply(response);
    return true;
  };
  const key = Buffer.from(`kvd/group/g/${member.id}`);
  const gone = { type: 'delete', key, modRevision: 9, previous: null } as const;
  const [watch] = replica.watches;
  watch?.tell({ type: 'created', revision: 1 });
  watch?.tell({ type: 'events', previous: 1, revision: 9, more: false, events: [gone] });
  await until(() => answer !== null);
  const keysWritten = (): number => replica.mutations.filter(({ type }) => type === 'txn').length;
  return { member, leases: cluster.leases, keysWritten, answer: () => answer?.() };
}

t.test('leave() deletes a key that is being written', async (t) => {
  const { member, leases, keysWritten } = await enterAgain(t, 'txn');
  await member.leave();
  t.equal(keysWritten(), 2);
  t.equal(leases.size, 0, 'the key has gone with its lease');
});

t.test('leave() revokes a lease whose grant has not been answered yet', async (t) => {
  const { member, leases, answer } = await enterAgain(t, 'lease-grant');
  await member.leave();
  t.equal(leases.size, 0, 'the key has gone with its lease');
  answer();
});
