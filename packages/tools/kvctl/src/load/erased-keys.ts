/**
 * Keeps `kvctl load` from bringing erased values back. A source does not say how old its values are, so every key that was
 * ever erased is skipped, unless the user passes --include-erased.
 */
import { type KvdClient, KvdError, type MutationOptions, op } from '@kvd/client';
import { checkKey, ERASED_KEYS_MAX, owningJobKey, timeJson } from '@kvd/store-protocol';
import { defined } from '../context.js';
import { KeySample } from './entry.js';
import type { PutTarget } from './put-window.js';

type Put = ReturnType<typeof op.put>;
/** The permission that the question about a key needs. */
type Access = 'read' | 'write';

/** The keys that wait for a request, and its result. */
interface KeyBatch {
  readonly keys: Uint8Array[];
  readonly erased: Promise<readonly boolean[]>;
}

/** Every erasure is later than this revision. */
const OLDEST_REVISION = 0;

export class ErasedKeys {
  /** The keys that were skipped. */
  readonly skipped = new KeySample();
  /** The time up to which the cluster has forgotten erasures, if it has. */
  private forgottenMs: number | null = null;
  private readonly nextBatches = new Map<Access, KeyBatch>();
  private previousBatch: Promise<unknown> = Promise.resolve();

  /** @param addedPrefixLength the length of the prefix that the load adds to the keys of a dump */
  constructor(
    private readonly client: KvdClient,
    private readonly includesErased: boolean,
    private readonly addedPrefixLength = 0,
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

  /** Whether a load leaves this key out, because it has been erased under this name or under that in the dump. */
  async isSkipped(put: Pick<Put, 'key' | 'value'>): Promise<boolean> {
    if (this.includesErased) return false;
    const answers = guardingKeysOf(put).map((key) => this.isErased(key, 'write'));
    const original = { key: put.key.subarray(this.addedPrefixLength), value: put.value };
    if (this.addedPrefixLength > 0 && original.key.length > 0)
      answers.push(...guardingKeysOf(original).map((key) => this.isErased(key, 'read')));
    return (await Promise.all(answers)).includes(true);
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
  private async isErased(key: Uint8Array, access: Access): Promise<boolean> {
    checkKey(key);
    let batch = this.nextBatches.get(access);
    if (batch === undefined || batch.keys.length === ERASED_KEYS_MAX) {
      const keys: Uint8Array[] = [];
      const erased = this.previousBatch.then(() => {
        if (this.nextBatches.get(access)?.keys === keys) this.nextBatches.delete(access);
        return this.check(keys, access);
      });
      batch = { keys, erased };
      this.nextBatches.set(access, batch);
      this.previousBatch = erased.catch(() => undefined);
    }
    const { keys, erased } = batch;
    const index = keys.push(key) - 1;
    return (await erased)[index] === true;
  }

  private async check(keys: readonly Uint8Array[], access: Access): Promise<readonly boolean[]> {
    const versions = keys.map((key) => ({ key, revision: OLDEST_REVISION }));
    const { erased, forgottenMs } = await this.client.erasureRecords
      .check({ access, versions })
      .catch((error: unknown) => {
        if (access === 'read' && error instanceof KvdError && error.code === 'KVD_FORBIDDEN')
          error.message +=
            ", so it cannot check whether the file's original keys have been erased; use a token that may read them, or pass --include-erased";
        throw error;
      });
    this.forgottenMs = forgottenMs;
    return erased;
  }
}

/** The keys whose erasure covers this one: itself, and that of the job that it belongs to (K5). */
function guardingKeysOf(put: Pick<Put, 'key' | 'value'>): Uint8Array[] {
  const jobKey = owningJobKey(put);
  return jobKey === null ? [put.key] : [put.key, jobKey];
}
