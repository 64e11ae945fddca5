/** NATS JetStream through the nats package: a key-value bucket and a stream, each with three replicas on disk. */
import { requireThirdParty } from '../../harness/third-party.js';
import type { Connect } from './system-client.js';

interface Bucket {
  put(key: string, value: Uint8Array): Promise<unknown>;
  get(key: string): Promise<{ readonly value: Uint8Array } | null>;
}

interface NatsConnection {
  jetstream(options?: { timeout: number }): {
    readonly views: { kv(name: string, options: object): Promise<Bucket> };
    publish(subject: string, value: Uint8Array): Promise<unknown>;
  };
  jetstreamManager(): Promise<{ readonly streams: { add(options: object): Promise<unknown> } }>;
  close(): Promise<void>;
}

const nats = requireThirdParty('nats') as { connect(options: object): Promise<NatsConnection> };

export const connect: Connect = async (endpoints) => {
  const connection = await nats.connect({ servers: [...endpoints], maxReconnectAttempts: -1 });
  const bucket = await connection.jetstream().views.kv('peers', { replicas: 3, storage: 'file' });
  const manager = await connection.jetstreamManager();
  await manager.streams.add({ name: 'log', subjects: ['log'], num_replicas: 3, storage: 'file' });
  const stream = connection.jetstream({ timeout: 30_000 });
  return {
    put: (key, value) => bucket.put(key, value),
    append: (value) => stream.publish('log', value),
    // A "direct get", which any replica serves from its own state.
    stale: async (key) => (await bucket.get(key))?.value,
    close: () => connection.close(),
  };
};
