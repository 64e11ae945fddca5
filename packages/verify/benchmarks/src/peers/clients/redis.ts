/** The Redis client of the `peers` benchmark, which compares kvd with other systems. Jobs go through BullMQ. */
import { requireThirdParty } from '../../harness/third-party.js';
import { type JobData, JobTracker } from './job-tracker.js';
import { type Connect, WORKER_CONCURRENCY } from './system-client.js';

interface RedisClient {
  withTypeMapping(mapping: Record<number, unknown>): RedisClient;
  on(event: 'error', listener: () => void): void;
  connect(): Promise<unknown>;
  set(key: string, value: Buffer): Promise<unknown>;
  get(key: string): Promise<Buffer | null>;
  xAdd(stream: string, id: string, fields: Record<string, Buffer>): Promise<unknown>;
  destroy(): void;
}

interface BullQueue {
  add(name: string, data: JobData, options: object): Promise<unknown>;
}

interface BullWorker {
  on(event: 'completed', listener: (job: { readonly data: JobData }) => void): void;
}

const redis = requireThirdParty('redis') as {
  createClient(options: { url: string }): RedisClient;
  RESP_TYPES: { BLOB_STRING: number };
};
const bullmq = requireThirdParty('bullmq') as {
  Queue: new (name: string, options: object) => BullQueue;
  Worker: new (name: string, processor: () => Promise<void>, options: object) => BullWorker;
};

export const connect: Connect = async ([endpoint]) => {
  const url = new URL(`redis://${endpoint}`);
  const client = redis
    .createClient({ url: url.href })
    .withTypeMapping({ [redis.RESP_TYPES.BLOB_STRING]: Buffer });
  // The client reconnects by itself. Operations that fail in the meantime are counted by their callers.
  client.on('error', () => undefined);
  await client.connect();

  const tracker = new JobTracker();
  const startQueue = (): BullQueue => {
    const connection = { host: url.hostname, port: Number(url.port), maxRetriesPerRequest: null };
    const worker = new bullmq.Worker('peers', async () => {}, {
      connection,
      concurrency: WORKER_CONCURRENCY,
    });
    worker.on('completed', ({ data }) => tracker.onCompleted(data));
    return new bullmq.Queue('peers', { connection });
  };
  // The queue and its worker are started by the first job, so that they do not affect the other measurements.
  let queue: BullQueue | undefined;
  return {
    put: (key, value) => client.set(key, value),
    append: (value) => client.xAdd('peers', '*', { value }),
    job: (text) =>
      tracker.addAndWait(text, (data) => {
        queue ??= startQueue();
        return queue.add('job', data, { removeOnComplete: true });
      }),
    get: (key) => client.get(key),
    close: () => client.destroy(),
  };
};
