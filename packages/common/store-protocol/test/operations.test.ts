/**
 * Checks every transaction operation: its encoding, the commands that may contain it, its JSON form and its
 * documentation.
 */
import { CLUSTER_VERSION } from '@kvd/protocol';
import { readFileSync } from 'node:fs';
import t from 'tap';
import { decodeCommand, encodeCommand } from '../src/commands/command-codec.js';
import { NO_ORIGIN } from '../src/commands/command-fields.js';
import { clusterVersionOfCommand } from '../src/commands/command-peek.js';
import { decodeResult, encodeResult } from '../src/commands/result-codec.js';
import { resultJson } from '../src/json/json.js';
import { readTxnJson } from '../src/json/txn-json.js';
import { op, OPERATION_READERS, type TxnOperation } from '../src/operations/operations.js';
import { hex, unhex } from './frames.js';
import { type AnySample, SAMPLES } from './operation-samples.js';

/**
 * A transaction with one operation, as encoded at each cluster version: the hex bytes before and after the operation.
 */
const COMMANDS = [
  { level: 0, before: '97 0a 000000 90 91', after: '90' },
  { level: 1, before: '97 13 000000 90 91', after: '90' },
  { level: 4, before: '98 1a 000000 90 90 91', after: '90' },
  { level: 5, before: '98 1c 000000 90 90 91', after: '90' },
  { level: 6, before: '98 28 000000 90 90 91', after: '90' },
  { level: 7, before: '98 31 000000 90 90 91', after: '90' },
  { level: 8, before: '98 35 000000 90 90 91', after: '90' },
  { level: 9, before: '98 38 000000 90 90 91', after: '90' },
  { level: 10, before: '98 3b 000000 90 90 91', after: '90' },
  { level: 13, before: '98 3c 000000 90 90 91', after: '90' },
  { level: 14, before: '98 3d 000000 90 90 91', after: '90' },
] as const;

const samples: readonly (readonly [string, AnySample])[] = Object.entries(SAMPLES);
const page = (name: string): string =>
  readFileSync(new URL(`../../../../docs/${name}.md`, import.meta.url), 'utf8');

function txnOf(operation: TxnOperation): Uint8Array {
  return encodeCommand({
    type: 'txn',
    origin: NO_ORIGIN,
    compares: [],
    success: [operation],
    failure: [],
  });
}

for (const [type, { operations, results }] of samples)
  t.test(type, async (t) => {
    for (const { operation, json, bytes, level } of operations) {
      const command = txnOf(operation);
      t.equal(clusterVersionOfCommand(command), level);
      for (const { level: own, before, after } of COMMANDS) {
        const expected = unhex(`${before} ${bytes} ${after}`);
        if (own === level) t.equal(hex(command), hex(expected));
        if (own >= level) t.match(decodeCommand(expected), { success: [operation] }, `in level ${own}`);
        // Members at the lower cluster version reject it. If this member accepted it, they would diverge.
        else t.throws(() => decodeCommand(expected), { code: 'KVD_BAD_REQUEST' }, `not in level ${own}`);
      }
      // oxlint-disable-next-line unicorn/no-thenable -- a list, which nobody awaits
      if (json !== undefined) t.match(readTxnJson({ then: [json] }), { success: [operation] });
    }
    for (const { result, json, bytes } of results) {
      const txn = { type: 'txn', revision: 7, succeeded: true, results: [result] } as const;
      t.equal(hex(encodeResult(txn)), hex(unhex(`94 06 07 c3 91 ${bytes}`)));
      t.match(decodeResult(encodeResult(txn)), txn);
      t.same(resultJson(txn), { revision: 7, succeeded: true, results: [json] });
    }
  });

t.test('a job that cannot be stored is rejected when it is created', async (t) => {
  const circle: Record<string, unknown> = {};
  circle['circle'] = circle;
  for (const make of [
    () => op.enqueue('a/b', 1),
    () => op.enqueue('q', undefined),
    () => op.enqueue('q', circle),
    () => op.enqueue('q', 7n),
    () => op.enqueue('q', 1, { id: '' }),
    () => op.enqueue('q', 1, { id: 'a\n' }),
    () => op.enqueue('q', 1, { delay: 5 } as object),
    () => txnOf(op.enqueue('q', 1, { attempts: 0 })),
    () => txnOf(op.enqueue('q', 1, { delayMs: 0.5 })),
  ])
    t.throws(make, { code: 'KVD_BAD_REQUEST' }, String(make));
  t.throws(() => txnOf(op.enqueue('q', 'x'.repeat(2 ** 20))), { code: 'KVD_TOO_LARGE' });
  t.throws(() => op.enqueue('q', 1, { id: 'x'.repeat(1025) }), { code: 'KVD_TOO_LARGE' });
});

t.test('the command table covers the cluster version of every operation', async (t) => {
  const levels = samples.flatMap(([, { operations }]) => operations.map(({ level }) => level));
  t.ok(Math.max(...levels) <= Math.max(...COMMANDS.map(({ level }) => level)));
  t.ok(Math.max(...levels) <= CLUSTER_VERSION);
});

t.test('the manual documents every operation', async (t) => {
  const wire = page('internals/WIRE');
  const json = page('reference/HTTP')
    .split('\n### ')
    .find((section) => section.startsWith('TxnOperation\n'));
  const api = page('reference/api/client');
  for (const [type, { operations }] of samples)
    for (const { bytes } of operations) {
      const number = Number.parseInt(bytes.slice(3, 5), 16);
      t.match(wire, new RegExp(`^\\| .*\`\\[${number}, [^|]* \\| \`\\[`, 'm'), `${type} in WIRE`);
    }
  for (const name of OPERATION_READERS.keys()) t.match(json, `\n- \`${name}\` `, `${name} in JSON`);
  for (const name of Object.keys(op)) t.match(api, `# op.${name}()`, `op.${name}`);
});
