/**
 * Keeps `kvctl load` from bringing erased values back unnoticed. A file does not say how old its values are, and a key
 * may be written again after its erasure. So every key that was ever erased is reported, or skipped with --skip-erased.
 */
import { type KvdClient, KvdError, type MutationOptions, op } from '@kvd/client';
import {
  checkKey,
  ERASED_KEYS_MAX,
  messageOf,
  owningJobKey,
  supports,
  timeJson,
  versionOf,
} from '@kvd/protocol';
import { defined } from '../context.js';
import { KeySample } from './entry.js';
import type { PutTarget } from './put-window.js';

/** Every erasure is later than this revision. */
const OLDEST_REVISION = 0;

export class ErasedKeys {
  /** The erased keys that were stored, or else skipped. */
  readonly keys = new KeySample();
  private readonly warnings = new Set<string>();
  private readonly unchecked: Uint8Array[] = [];
  private readonly checks: Promise<void>[] = [];
  /** With --skip-erased: the keys that wait for the next request, and its result. */
  private batch: { readonly keys: Uint8Array[]; readonly erased: Promise<readonly boolean[]> } | null = null;
  private previousBatch: Promise<unknown> = Promise.resolve();

  constructor(
    private readonly client: KvdClient,
    readonly skips = false,
  ) {}

  /** Takes the place of the client in a PutWindow. */
  readonly target: PutTarget = {
    put: (key, value, options) => {
      if (!this.skips) return this.checkAfter(this.client.put(key, value, options), [key]);
      const { lease, expiresMs, ...others } = options;
      return this.putAll([op.put(key, value, defined({ lease, expiresMs }))], others);
    },
    outcome: (operationId) => this.client.outcome(operationId),
  };

  /** Stores the keys in one transaction. */
  async putAll(puts: readonly ReturnType<typeof op.put>[], options: MutationOptions): Promise<void> {
    const commit = (success: typeof puts) =>
      this.client.transact({ compares: [], success, failure: [] }, options);
    if (!this.skips)
      return this.checkAfter(
        commit(puts),
        puts.map(({ key }) => key),
      );
    const erased = await Promise.all(puts.map((put) => this.isSkipped(put)));
    const copyOf = { revision: OLDEST_REVISION, copiedMs: null };
    const copies = puts.filter((_, i) => !erased[i]).map((put) => ({ ...put, copyOf }));
    if (copies.length > 0) await commit(copies);
  }

  /** Checks the remaining keys, and returns what the user must be told. */
  async finish(): Promise<readonly string[]> {
    await Promise.all([...this.checks, this.checkStored()]);
    if (this.keys.count === 0) return [...this.warnings];
    const notice = this.skips
      ? `skipped, because they have been erased: ${this.keys.text}`
      : `warning: stored, although they have been erased before: ${this.keys.text}; if these are the erased values, erase them again`;
    return [notice, ...this.warnings];
  }

  /** The check follows the put, so that it sees every erasure that preceded the put. */
  private async checkAfter(write: Promise<unknown>, keys: readonly Uint8Array[]): Promise<void> {
    const checkLater = (): void => {
      for (const key of keys)
        if (this.unchecked.push(key) === ERASED_KEYS_MAX) this.checks.push(this.checkStored());
    };
    try {
      await write;
    } catch (error) {
      if (error instanceof KvdError && error.outcome === 'unknown') checkLater();
      throw error;
    }
    checkLater();
  }

  private async checkStored(): Promise<void> {
    const keys = this.unchecked.splice(0);
    if (keys.length === 0) return;
    try {
      const version = await this.client.erasureRecords.clusterVersion();
      if (supports(version, 'erasure-guards')) {
        const erased = await this.check(keys);
        for (const [i, key] of keys.entries()) if (erased[i] === true) this.keys.add(key);
      } else if (supports(version, 'erasure'))
        this.warnings.add(
          `warning: erased keys are not detected below cluster version ${versionOf('erasure-guards')}`,
        );
    } catch (error) {
      this.warnings.add(`warning: could not check whether erased keys were stored: ${messageOf(error)}`);
    }
  }

  /** Whether the key has been erased, or the job that it belongs to (K5). */
  private async isSkipped(put: ReturnType<typeof op.put>): Promise<boolean> {
    const jobKey = owningJobKey(put);
    const keys = jobKey === null ? [put.key] : [put.key, jobKey];
    const isErased = (await Promise.all(keys.map((key) => this.isErased(key)))).includes(true);
    if (isErased) this.keys.add(put.key);
    return isErased;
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
    if (forgottenMs !== null)
      this.warnings.add(
        `erasures up to ${timeJson(forgottenMs)} are no longer on record, so older data may contain erased values`,
      );
    return erased;
  }
}
