/** ZooKeeper through the node-zookeeper-client package. */
import { type EventEmitter, once } from 'node:events';
import { promisify } from 'node:util';
import { requireThirdParty } from '../../harness/third-party.js';
import type { Connect } from './system-client.js';

/** Keys are spread over this many parent nodes, because a single node with a million children would be unrealistic. */
const PARENTS = 1_000;
const ANY_VERSION = -1;

type Callback<T> = (error: unknown, result: T) => void;

interface ZooKeeperClient extends EventEmitter {
  connect(): void;
  create(path: string, data: Buffer, done: Callback<string>): void;
  setData(path: string, data: Buffer, version: number, done: Callback<unknown>): void;
  getData(path: string, done: Callback<Buffer>): void;
  mkdirp(path: string, done: Callback<string>): void;
  close(): void;
}

const zookeeper = requireThirdParty('node-zookeeper-client') as {
  createClient(connectionString: string): ZooKeeperClient;
  Exception: { NODE_EXISTS: number };
};

export const connect: Connect = async (endpoints) => {
  const client = zookeeper.createClient(endpoints.join(','));
  const connected = once(client, 'connected');
  client.connect();
  await connected;
  const create = promisify(client.create.bind(client));
  const setData = promisify(client.setData.bind(client));
  const getData = promisify(client.getData.bind(client));
  const mkdirp = promisify(client.mkdirp.bind(client));
  for (let parent = 0; parent < PARENTS; parent++) await mkdirp(`/parent-${parent}`);
  return {
    create: (key, value) => create(pathOf(key), value).catch(ignoreNodeExists),
    put: (key, value) => setData(pathOf(key), value, ANY_VERSION),
    stale: (key) => getData(pathOf(key)),
    close: () => client.close(),
  };
};

/** The last three digits of the key select its parent. */
function pathOf(key: string): string {
  return `/parent-${Number(key.slice(-3))}/${key}`;
}

function ignoreNodeExists(error: Error & { getCode?: () => number }): void {
  if (error.getCode?.() !== zookeeper.Exception.NODE_EXISTS) throw error;
}
