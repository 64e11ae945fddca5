import type { LookupFunction } from 'node:net';
import { test } from 'tap';
import { loopbackOnly, PlaintextCredentialsError } from '../src/loopback.js';

/** What a connection to a name with these addresses would dial, or the error. */
function dialed(...addresses: string[]): Promise<unknown> {
  const lookup: LookupFunction = (_name, _options, callback) =>
    callback(
      null,
      addresses.map((address) => ({ address, family: 4 })),
    );
  return new Promise((resolve) =>
    loopbackOnly('db:1', 'refused', lookup)?.('db', { all: true }, (error, found) => resolve(error ?? found)),
  );
}

test('a name is dialed only at its loopback addresses', async (t) => {
  t.same(await dialed('192.0.2.1', '127.0.1.1'), [{ address: '127.0.1.1', family: 4 }]);
  t.type(await dialed('192.0.2.1'), PlaintextCredentialsError);
});

test('an IP address is judged without a lookup', async (t) => {
  for (const address of ['127.0.0.2:1', '[::1]:1']) t.equal(loopbackOnly(address, 'refused'), undefined);
  for (const address of ['192.0.2.1:1', '[2001:db8::1]:1']) t.throws(() => loopbackOnly(address, 'refused'));
  t.type(loopbackOnly('127.example:1', 'refused'), 'function', 'a name that begins like an address');
});
