/** Clients cannot send the commands that only the leader may send. */
import { type Command, encodeCommand, NO_ORIGIN } from '@kvd/store-protocol';
import { test } from 'tap';
import { refusalOfCommand } from '../src/requests/client-commands.js';

const keyed = (inner: Command): Command => ({
  type: 'keyed',
  idempotencyKey: Buffer.from('k'),
  command: encodeCommand(inner),
});
const noted = (inner: Command): Command => ({
  type: 'noted',
  principal: 'a',
  reason: '',
  command: encodeCommand(inner),
});

function refusalsOf(command: Command): (string | undefined)[] {
  return [command, keyed(command), noted(command), keyed(noted(command))].map(
    (wrapped) => refusalOfCommand({ type: 'mutate', timeoutMs: 1, command: encodeCommand(wrapped) })?.code,
  );
}

test("the leader's commands are refused inside every wrapper, and a client's are not", async (t) => {
  const refused = Array(4).fill('KVD_BAD_REQUEST');
  t.strictSame(refusalsOf({ type: 'complete-erasures', through: 1 }), refused);
  t.strictSame(refusalsOf({ type: 'expire-leases', leases: [] }), refused);
  const target = { type: 'key', key: Buffer.from('a') } as const;
  t.strictSame(refusalsOf({ type: 'erase', origin: NO_ORIGIN, target }), Array(4).fill(undefined));
});
