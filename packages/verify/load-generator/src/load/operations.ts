/**
 * The operations that `kvctl bench` measures (put, get, scan, …), each as a function that calls @kvd/client. Where
 * possible a function returns the client's own promise, because the cost of an extra promise would be measured too.
 */
import { compare, type KvdClient, op } from '@kvd/client';
import { type BenchKeys, keyChooser } from './keys.js';
import type { ValueGenerator } from './values.js';
import type { Watchers } from './watchers.js';
import type { ClientOperationKind, Workload } from './workloads.js';

/** The name of the journal (kvd's append-only list of records) that the `append` workload writes to. */
export const JOURNAL = 'bench';
/** As in YCSB, a scan reads 1 to 100 entries; each number is equally likely. */
const SCAN_ENTRIES_MAX = 100;

/**
 * Runs one operation. Resolves with undefined if a key that should exist is missing, and with any other value
 * otherwise. `startMs` is when the operation began or, in a run at a fixed rate, when it was due.
 */
type Operation = (client: KvdClient, startMs: number) => Promise<unknown>;

export function makeOperations(
  workload: Workload,
  keys: BenchKeys,
  values: ValueGenerator,
  random: () => number,
  watchers: Watchers,
): Readonly<Record<ClientOperationKind, Operation>> {
  const choose = keyChooser(workload.distribution, keys, random);
  const key = (): string => keys.name(choose());
  /** A put whose value contains its start time, so that watchers can measure the delay. */
  const timestampedPut: Operation = async (client, startMs) => {
    watchers.recordAcknowledgedPut((await client.put(key(), values.timestamped(startMs))).revision);
    return true;
  };
  return {
    put: workload.name === 'watch' ? timestampedPut : (client) => client.put(key(), values.next()),
    get: (client) => client.get(key()),
    append: (client) => client.journal(JOURNAL).append(values.next()),
    txn: async (client) => {
      const first = choose();
      const second = choose();
      // A transaction may change a key only once.
      const both = [keys.name(first), keys.name(second === first ? (first + 1) % keys.count : second)];
      const { succeeded } = await client.transact({
        compares: both.map((name) => compare.exists(name)),
        success: both.map((name) => op.put(name, values.next())),
        failure: [],
      });
      return succeeded || undefined;
    },
    insert: (client) => {
      const number = keys.beginInsert();
      return client.put(keys.name(number), values.next()).finally(() => keys.finishInsert(number));
    },
    scan: async (client) => {
      // The empty loop reads the whole scan. `last` stays undefined if the scan finds no entry.
      let last: unknown;
      for await (last of client.scan({
        prefix: keys.prefix,
        from: key(),
        limit: 1 + Math.floor(random() * SCAN_ENTRIES_MAX),
      }));
      return last;
    },
    'read-modify-write': async (client) => {
      const name = key();
      const entry = await client.get(name);
      await client.put(name, values.next());
      return entry;
    },
  };
}
