/**
 * Tests connection limits: unauthenticated connections, and those of a token that holds many, are evicted to make room
 * for others.
 */
import { once } from 'node:events';
import { connect, createServer, type Server, type Socket } from 'node:net';
import { ConnectionLimiter } from '@kvd/host';
import { type Test, test } from 'tap';

const REPLICA = Symbol('replica');

async function listen(server: Server): Promise<number> {
  server.listen(0, '127.0.0.1');
  await once(server, 'listening');
  const address = server.address();
  return typeof address === 'object' && address !== null ? address.port : 0;
}

/** Starts a listener limited to `max` connections. `open` creates a connection and returns its client socket. */
async function portWith(t: Test, max: number, unauthenticatedMax?: number) {
  const ended = { count: 0 };
  const connections = new ConnectionLimiter(max, () => (ended.count += 1), unauthenticatedMax);
  const accepted: Socket[] = [];
  const server = createServer((socket) => {
    socket.on('error', () => undefined);
    connections.add(socket);
    connections.add(socket);
    accepted.push(socket);
  });
  const port = await listen(server);
  t.teardown(() => {
    for (const socket of accepted) socket.destroy();
    server.close();
  });
  const open = async (token?: string | typeof REPLICA): Promise<Socket> => {
    const socket = connect(port, '127.0.0.1');
    await Promise.all([once(socket, 'connect'), once(server, 'connection')]);
    if (token === REPLICA) connections.protect(accepted.at(-1) as Socket);
    else if (token !== undefined) connections.markAuthenticated(accepted.at(-1) as Socket, token);
    return socket;
  };
  return { connections, ended, open };
}

test('the oldest unauthenticated connection is closed when there are too many', async (t) => {
  const { connections, ended, open } = await portWith(t, 6);
  const known = await open('ann');
  t.equal(connections.unauthenticatedCount, 0);
  const first = await open();
  const others = [await open(), await open()];
  t.equal(ended.count, 0);
  const gone = once(first, 'close');
  others.push(await open());
  await gone;
  t.strictSame([ended.count, connections.unauthenticatedCount], [1, 3]);
  t.ok([known, ...others].every(({ destroyed }) => !destroyed));
});

test('connections that stay unauthenticated for long have a lower limit', async (t) => {
  const { connections, ended, open } = await portWith(t, 40, 2);
  const sockets = [await open(), await open(), await open(), await open()];
  t.equal(ended.count, 0, 'they may be about to say who they are');
  connections.start(() => true);
  t.teardown(() => connections.stop());
  await Promise.all(sockets.slice(0, 2).map((socket) => once(socket, 'close')));
  t.equal(connections.unauthenticatedCount, 2);
});

test('other tokens and replicas can still connect when one token has reached the connection limit', async (t) => {
  const { connections, ended, open } = await portWith(t, 40);
  const many: Socket[] = [];
  for (let i = 0; i < 40; i += 1) many.push(await open('many'));
  t.equal(ended.count, 0);
  const others = [await open('few'), await open(REPLICA)];
  for (let i = 0; i < 40; i += 1) await open('many');
  t.equal(ended.count, 42);
  t.equal(connections.unauthenticatedCount, 0);
  t.ok(others.every(({ destroyed }) => !destroyed));
  t.ok(
    many.slice(0, 34).every(({ destroyed }) => !destroyed),
    'nor do those end that it may keep',
  );
});

test('the connections of a token are closed a few seconds after it is revoked', async (t) => {
  const { connections, open } = await portWith(t, 40);
  const [ann, isNew, nobody] = [await open('ann'), await open('new'), await open('')];
  connections.closeRevoked((token) => token === 'ann', 0);
  connections.closeRevoked(() => false, 4_000);
  const gone = once(ann, 'close');
  connections.closeRevoked(() => false, 6_000);
  await gone;
  t.notOk(isNew.destroyed, 'the state here may not know it yet');
  t.notOk(nobody.destroyed);
});
