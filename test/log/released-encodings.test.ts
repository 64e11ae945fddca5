/** The commands and outcomes in the log of release 0.7.0 are replayed and retried, so their bytes must stay the same. */
import path from 'node:path';
import { isDeepStrictEqual } from 'node:util';
import { test } from 'tap';
import { root } from '../support/cluster.js';
import { releasedProgram } from '../support/released.js';

interface Encodings {
  encodeValue(value: unknown): Uint8Array;
  decodeValue(bytes: Uint8Array): unknown;
  encodeOutcome(outcome: object, clusterVersion: number): Uint8Array;
  decodeOutcome(bytes: Uint8Array): object;
  Rejection: new (message: string) => Error;
}

async function encodingsOf(machinePackage: string): Promise<Encodings> {
  const load = (name: string) => import(path.join(machinePackage, `dist/${name}.js`));
  return { ...(await load('values')), ...(await load('outcome')), ...(await load('machine')) };
}

const current: Encodings = await import(path.join(root, 'packages/common/protocol/dist/machine.js'));
const released = await encodingsOf(path.resolve(releasedProgram('0.7.0').kvd, '../../packages/machine'));

test('0.7.0 decodes every value as it was sent', async (t) => {
  for (const value of [-0, { at: [-0, 1, 2 ** 40, 5n, new Date(-1), '\ud83d', Uint8Array.of(1)] }])
    t.ok(isDeepStrictEqual(released.decodeValue(current.encodeValue(value)), value));
});

test('a command keeps its bytes, by which the retry of its id is recognized', async (t) => {
  for (const value of [
    { a: [1, undefined], b: undefined },
    { b: 1n, 2: new Date(5), c: undefined },
    Uint8Array.of(1),
  ])
    t.strictSame([...current.encodeValue(value)], [...released.encodeValue(value)]);
});

test('in a slot of 0.7.0, a Rejection is stored as that release stored it', async (t) => {
  const failed = { type: 'failed', code: 'KVD_REJECTED', message: 'no' };
  const bytes = current.encodeOutcome({ ...failed, cause: new current.Rejection('no') }, 9);
  t.strictSame(released.decodeOutcome(bytes), failed);
  t.match(current.decodeOutcome(bytes), { ...failed, cause: { name: 'Rejection', message: 'no' } });
});
