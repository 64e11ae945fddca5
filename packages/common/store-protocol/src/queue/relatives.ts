/** Reads what a retry has to know about the ancestors and the children of a failed job. */
import { KvdError } from '@kvd/protocol';
import { jsonMembers, parseRecordJson } from '../json/json-scan.js';
import {
  type HistoryReader,
  parseStoredWait,
  readHistory,
  type StoredHistory,
  type StoredWait,
} from './event-history.js';
import { QueueKeys } from './queue-changes.js';
import { queuePrefix } from './queues.js';
import { CANCEL_REQUEST, PARENT_RECORD, waitKey } from './waits.js';

export interface JobName {
  readonly queue: string;
  readonly id: string;
}

/** The child of a call that has failed. */
export interface Child extends JobName {
  readonly wait: StoredWait;
  /** True if it names this call as its parent's (rule J15). */
  readonly isLinked: boolean;
  readonly isGone: boolean;
  /** True if it has ended with a clean cancellation. */
  readonly isClean: boolean;
  /** True if it has been retried by itself since the call failed. */
  readonly hasRunSince: boolean;
  /** Undefined unless it is still failed, and may be read. */
  readonly history: StoredHistory | undefined;
}

/** Links that a client wrote directly can form a cycle. */
const ANCESTORS_MAX = 256;
const CONCURRENT_READS = 32;

/** The value of a child's key `parent/ID`. It has an outcome once the parent's wait has ended. */
export function linkValue({ queue, id }: JobName, name: string, outcome?: 'done' | 'failed'): string {
  return JSON.stringify({ queue, id, name, outcome });
}

/** The wait of a call that a retry has reopened. It keeps only what leads to the child. */
export function reopenedWaitValue({ queue, id }: JobName, endMs: number, keepsChild: boolean): string {
  const flags = { reopened: true, keepsChild: keepsChild || undefined };
  return JSON.stringify({ endMs, outcome: 'failed', ...flags, sinceMs: endMs, child: { queue, id } });
}

export function linkKey({ queue, id }: JobName): string {
  return `${queuePrefix(queue)}parent/${id}`;
}

export class Relatives {
  /** The children that have been read. Waits that a client wrote directly can form a cycle. */
  private readonly seen = new Set<string>();

  constructor(private readonly read: HistoryReader) {}

  async hasParent(job: JobName): Promise<boolean> {
    return Boolean(await this.valueOf(linkKey(job)));
  }

  /** True if the job has ended with a clean cancellation. */
  async isClean({ queue, id }: JobName): Promise<boolean> {
    return jsonMembers((await this.valueOf(new QueueKeys(queue).keyOf('failed', id))) ?? '').has('canceled');
  }

  /** True if a structured workflow has called a child in this job. */
  async isStructuredParent({ queue, id }: JobName): Promise<boolean> {
    return Boolean(await this.valueOf(queuePrefix(queue) + waitKey(id, PARENT_RECORD)));
  }

  /** The nearest ancestor that was asked to cancel. A child that was called after the request is a compensation, and has none. */
  async canceledAncestorOf(child: JobName): Promise<JobName | undefined> {
    for await (const { call, ...job } of this.ancestorsOf(child)) {
      const request = await this.waitOf(job, CANCEL_REQUEST);
      if (request?.endMs !== undefined) return (call?.sinceMs ?? 0) <= request.endMs ? job : undefined;
    }
    return undefined;
  }

  /** The nearest comes first. `call` is its wait that leads to the job, or null if that may not be read. */
  async *ancestorsOf(job: JobName): AsyncGenerator<JobName & { readonly call: StoredWait | null }> {
    for (let count = 0, child = job; count < ANCESTORS_MAX; count += 1) {
      const link = parseRecordJson((await this.valueOf(linkKey(child))) ?? '');
      const { queue, id, name } = (link ?? {}) as Record<string, unknown>;
      if (typeof queue !== 'string' || typeof id !== 'string' || typeof name !== 'string') return;
      child = { queue, id };
      yield { ...child, call: await this.waitOf(child, name) };
    }
  }

  /** The children of those among `waits` that have failed. Each is returned once by this object. */
  async *failedChildren(parent: JobName, waits: readonly StoredWait[]): AsyncGenerator<Child> {
    const calls = waits.flatMap((wait) =>
      wait.outcome === 'failed' && wait.child ? { ...wait.child, wait } : [],
    );
    for (let start = 0; start < calls.length; start += CONCURRENT_READS) {
      const batch = calls.slice(start, start + CONCURRENT_READS);
      for (const child of await Promise.all(batch.map((call) => this.readChild(parent, call)))) {
        const name = JSON.stringify([linkKey(child), child.wait.name]);
        if (this.seen.has(name)) continue;
        this.seen.add(name);
        yield child;
      }
    }
  }

  private async readChild(parent: JobName, call: JobName & { readonly wait: StoredWait }): Promise<Child> {
    const keys = new QueueKeys(call.queue);
    const [link, failure] = await Promise.all([
      this.valueOf(linkKey(call)),
      this.valueOf(keys.keyOf('failed', call.id)),
    ]);
    const fields = jsonMembers(failure ?? '');
    const isGone = failure === '' && (await this.valueOf(keys.keyOf('job', call.id))) === '';
    return {
      ...call,
      isLinked: link === linkValue(parent, call.wait.name, 'failed'),
      isGone,
      isClean: fields.has('canceled'),
      hasRunSince: failure === '' ? !isGone : Number(fields.get('failedMs')) > (call.wait.endMs ?? 0),
      history: failure ? await readHistory(this.read, keys, call.id) : undefined,
    };
  }

  private async waitOf({ queue, id }: JobName, name: string): Promise<StoredWait | null> {
    return parseStoredWait(name, (await this.valueOf(queuePrefix(queue) + waitKey(id, name))) ?? '');
  }

  /** Empty if the key does not exist, and undefined if it may not be read. */
  private async valueOf(key: string): Promise<string | undefined> {
    try {
      for await (const { value } of this.read({ key })) return value;
      return '';
    } catch (error) {
      if (error instanceof KvdError && error.code === 'KVD_FORBIDDEN') return undefined;
      throw error;
    }
  }
}
