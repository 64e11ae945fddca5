/** Measures how long one member of kvd and of etcd takes to restart after SIGKILL with many keys, and its memory then. */
import { randomBytes, randomUUID } from 'node:crypto';
import { setTimeout as sleep } from 'node:timers/promises';
import { connect, op } from '@kvd/client';
import { killAndWait } from '@kvd/processes';
import { defineBenchmark, integerOption } from '../benchmark.js';
import { withCluster } from '../harness/cluster.js';
import { kvd } from '../harness/kvd-system.js';
import { describeMachine, formatMachine } from '../harness/machine.js';
import type { System } from '../harness/system.js';
import { formatNumber, markdownTable } from '../harness/table.js';
import { etcd } from '../peers/systems/etcd.js';

const VALUE_BYTES = 200;
const BATCH_KEYS = 100;
const BATCHES_IN_FLIGHT = 8;
const PAUSE_BEFORE_KILL_MS = 5_000;
/** Four million keys come close to etcd's default quota of 2 GiB. */
const ETCD_QUOTA_BYTES = 8 * 2 ** 30;

interface Entry {
  readonly key: string;
  readonly value: Buffer;
}

const largeEtcd: System = {
  ...etcd,
  configure(member, members) {
    const { command, args } = etcd.configure(member, members);
    return { command, args: [...args, `--quota-backend-bytes=${ETCD_QUOTA_BYTES}`] };
  },
};

export const benchmark = defineBenchmark({
  options: { keys: integerOption('number of keys', 4_000_000) },

  async run({ keys }, sandbox) {
    console.log(`${formatMachine(describeMachine(sandbox.root))}\n`);
    const rows: string[][] = [];
    for (const system of [kvd, largeEtcd]) {
      if (system.missingPrograms().length > 0) {
        console.error(`${system.name} is skipped, because it is not installed`);
        continue;
      }
      await withCluster(sandbox, { ...system, size: 1 }, async (cluster) => {
        const member = await cluster.leader();
        await (system === kvd ? loadKvd : loadEtcd)(member.address, keys);
        await sleep(PAUSE_BEFORE_KILL_MS);
        await killAndWait(cluster.processOf(member));
        const restartMs = await cluster.restart(member);
        const results = [restartMs, cluster.memoryMiB(member, 'RssAnon'), cluster.memoryMiB(member)];
        rows.push([system.name, ...results.map(formatNumber)]);
      });
    }
    console.log(markdownTable(['system', 'ms until ready', 'own MiB', 'MiB with mapped files'], rows));
  },
});

async function loadKvd(address: string, keys: number): Promise<void> {
  const client = await connect({ endpoints: address, timeoutMs: 120_000 });
  await load(keys, (entries) =>
    client
      .txn()
      .then(...entries.map(({ key, value }) => op.put(key, value)))
      .commit(),
  );
  await client.close();
}

function loadEtcd(address: string, keys: number): Promise<void> {
  return load(keys, async (entries) => {
    const success = entries.map(({ key, value }) => ({
      requestPut: { key: btoa(key), value: value.toString('base64') },
    }));
    const body = JSON.stringify({ success });
    const response = await fetch(`http://${address}/v3/kv/txn`, { method: 'POST', body });
    const text = await response.text();
    if (!response.ok) throw new Error(`etcd has refused a transaction: ${text}`);
  });
}

/** Writes incompressible values under keys in random order. */
async function load(keys: number, write: (entries: readonly Entry[]) => Promise<unknown>): Promise<void> {
  let remaining = keys;
  const writeBatches = async (): Promise<void> => {
    while (remaining > 0) {
      const length = Math.min(BATCH_KEYS, remaining);
      remaining -= length;
      await write(
        Array.from({ length }, () => ({ key: `k/${randomUUID()}`, value: randomBytes(VALUE_BYTES) })),
      );
    }
  };
  await Promise.all(Array.from({ length: BATCHES_IN_FLIGHT }, writeBatches));
}
