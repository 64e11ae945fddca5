/**
 * Keeps `kvctl load` from bringing erased values back. A source does not say how old its values are, so every key that was
 * ever erased is skipped, unless the user passes --include-erased.
 */
import { type KvdClient, type MutationOptions, op } from '@kvd/client';
import { checkKey, ERASED_KEYS_MAX, owningJobKey, timeJson } from '@kvd/protocol';
import { defined } from '../context.js';
import { KeySample } from './entry.js';
import type { PutTarget } from './put-window.js';

type Put = ReturnType<typeof op.put>;

/** Every erasure is later than this revision. */
const OLDEST_REVISION = 0;

export class ErasedKeys {
  /** The keys that were skipped. */
  readonly skipped = new KeySample();
  /** The time up to which the cluster has forgotten erasures, if it has. */
  private forgottenMs: number | null = null;
  /** The keys that wait for the next request, and its result. */
  private batch: { readonly keys: Uint8Array[]; readonly erased: Promise<readonly boolean[]> } | null = null;
  private previousBatch: Promise<unknown> = Promise.resolve();

  constructor(
    private readonly client: KvdClient,
    private readonly includesErased: boolean,
  ) {}

  /** Takes the place of the client in a PutWindow. */
  readonly target: PutTarget = {
    put: (key, value, options) => {
      if (this.includesErased) return this.client.put(key, value, options);
      const { lease, expiresMs, ...others } = options;
      return this.putAll([op.put(key, value, defined({ lease, expiresMs }))], others);
    },
    outcome: (operationId) => this.client.outcome(operationId),
  };

  /** Stores the keys in one transaction. */
  async putAll(puts: readonly Put[], options: MutationOptions): Promise<void> {
    const success = this.includesErased ? puts : await this.withoutErased(puts);
    if (success.length > 0) await this.client.transact({ compares: [], success, failure: [] }, options);
  }

  /** Whether a load leaves this key out, because it has been erased, or the job that it belongs to (K5). */
  async isSkipped(put: Pick<Put, 'key' | 'value'>): Promise<boolean> {
    if (this.includesErased) return false;
    const jobKey = owningJobKey(put);
    if (jobKey === null) return this.isErased(put.key);
    return (await Promise.all([this.isErased(put.key), this.isErased(jobKey)])).includes(true);
  }

  /** What the user must be told. */
  *notices(): Generator<string> {
    if (this.skipped.count > 0)
      yield `skipped, because they have been erased: ${this.skipped.text}; if these are newer values, load them with --include-erased`;
    if (this.forgottenMs !== null)
      yield `erasures up to ${timeJson(this.forgottenMs)} are no longer on record, so older data may contain erased values`;
  }

  /** The other puts are marked as copies, so that apply refuses them if an erasure comes in between (E5). */
  private async withoutErased(puts: readonly Put[]): Promise<readonly Put[]> {
    const isSkipped = await Promise.all(puts.map((put) => this.isSkipped(put)));
    const copyOf = { revision: OLDEST_REVISION, copiedMs: null };
    const copies: Put[] = [];
    for (const [i, put] of puts.entries()) {
      if (isSkipped[i]) this.skipped.add(put.key);
      else copies.push({ copyOf, ...put });
    }
    return copies;
  }

  /** Asks for many keys at once. One request follows the other, so the puts keep their order. */
  private async isErased(key: Uint8Array): Promise<boolean> {
    checkKey(key);
    if (this.batch === null || this.batch.keys.length === ERASED_KEYS_MAX) {
      const keys: Uint8Array[] = [];
      const erased = this.previousBatch.then(() => {
        if (this.batch?.keys === keys) this.batch = null;
        return this.check(keys);
      });
      this.batch = { keys, erased };
      this.previousBatch = erased.catch(() => undefined);
    }
    const { keys, erased } = this.batch;
    const index = keys.push(key) - 1;
    return (await erased)[index] === true;
  }

  private async check(keys: readonly Uint8Array[]): Promise<readonly boolean[]> {
    const versions = keys.map((key) => ({ key, revision: OLDEST_REVISION }));
    const { erased, forgottenMs } = await this.client.erasureRecords.check({ access: 'write', versions });
    this.forgottenMs = forgottenMs;
    return erased;
  }
}
