/** The benchmark client for etcd, which uses the etcd3 package. */
import { requireThirdParty } from '../../harness/third-party.js';
import type { Connect } from './system-client.js';

/** The default of etcd's --max-txn-ops. */
const TXN_OPERATIONS_MAX = 128;

interface GetBuilder {
  serializable(isSerializable: boolean): GetBuilder;
  buffer(): Promise<Buffer | null>;
}

interface Etcd3Client {
  put(key: string): { value(value: Buffer): { exec(): Promise<unknown> } };
  get(key: string): GetBuilder;
  if(key: string, column: 'Version', operator: '==', value: number): Record<'then', TxnBranch>;
  close(): void;
}

type TxnBranch = (...operations: unknown[]) => { commit(): Promise<unknown> };

const { Etcd3 } = requireThirdParty('etcd3') as { Etcd3: new (options: { hosts: string[] }) => Etcd3Client };

export const connect: Connect = async (endpoints) => {
  const client = new Etcd3({ hosts: endpoints.map((endpoint) => `http://${endpoint}`) });
  return {
    put: (key, value) => client.put(key).value(value).exec(),
    get: (key) => client.get(key).buffer(),
    stale: (key) => client.get(key).serializable(true).buffer(),
    // Many puts in one transaction. etcd3 builds a transaction from a condition, so use one that always holds.
    batchPut: {
      keysMax: TXN_OPERATIONS_MAX,
      put: (keys, value) =>
        client
          .if('no such key', 'Version', '==', 0)
          .then(...keys.map((key) => client.put(key).value(value)))
          .commit(),
    },
    close: () => client.close(),
  };
};
