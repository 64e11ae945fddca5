/**
 * The simulator's reference model of storage quotas, as described in PERMISSIONS.md. A quota limits the keys and
 * bytes that an auth token may store. Each key is charged to the token that wrote it last. A `Principal` is a token
 * with its permissions and quota, and an event is the change of one key, with its entry `before` and `after`.
 *
 * The production code keeps running totals. This model only records which token is charged for each key, and sums the
 * keys on every query, so no total can drift.
 */
import {
  type Principal,
  type KeyRange,
  type TxnOperation,
  type TokenStorageUsage,
  supports,
} from '@kvd/store-protocol';
import type { ModelEntry, ModelEvent, MvccModel } from './versions.js';

/**
 * Who pays for a key: the token that wrote it last (`owner`), and the key range for which that token had write
 * permission, such as all keys under `app/`.
 */
export interface Charge {
  readonly owner: string;
  readonly range: KeyRange;
}

/**
 * The kinds of key (`kvd/queue/NAME/KIND/…`) that job workers write while they run jobs. A command that writes only
 * such keys may use twice the quota.
 */
const WORKER_KINDS = ['ready', 'later', 'running', 'failed', 'done', 'tries', 'error', 'notes', 'worker'];
/** The same list for clusters with capability `strict-queues`. */
const STRICT_WORKER_KINDS = [...WORKER_KINDS, 'step', 'started', 'wait', 'suspended'];

export class QuotaModel {
  private readonly charges = new Map<string, Charge>();
  /** Each erasure record counts as a key of the token that erased. */
  readonly erasureRecords: { readonly owner: string; readonly bytes: number }[] = [];

  constructor(private readonly versions: MvccModel) {}

  chargeOf(key: string): Charge | undefined {
    return this.charges.get(key);
  }

  /** Charges the keys that a command writes to its token. If `writer` is null, no token is charged. */
  charge(events: readonly ModelEvent[], writer: Principal | null): void {
    for (const { key, after } of events) if (after !== null) this.setCharge(key, chargeFor(writer, key));
  }

  setCharge(key: string, charge: Charge | undefined): void {
    if (charge === undefined) this.charges.delete(key);
    else this.charges.set(key, charge);
  }

  /**
   * Drops the charges of deleted keys. Called only once a revision is complete, so that a key which a job queue deletes
   * and rewrites within the revision keeps its charge.
   */
  forgetDeleted(): void {
    for (const key of this.charges.keys()) if (this.versions.stored(key) === null) this.charges.delete(key);
  }

  /** A revoked token is charged for nothing, so a later token of the same name starts at zero. */
  forgetOwner(owner: string): void {
    for (const [key, charge] of this.charges) if (charge.owner === owner) this.charges.delete(key);
  }

  usageOf(token: Principal): TokenStorageUsage {
    const ownCharges = [...this.charges].filter(([, charge]) => countsToward(token, charge));
    const { keys, bytes } = sizeOf(ownCharges.map(([key]) => this.versions.stored(key)));
    const records = this.erasureRecords.filter(({ owner }) => owner === token.owner);
    return { keys: keys + records.length, bytes: records.reduce((sum, each) => sum + each.bytes, bytes) };
  }

  /** True if erasing these keys increases the token's usage, and leaves it above twice its quota. */
  erasureExceeds(writer: Principal, keys: readonly string[], recordSizes: readonly number[]): boolean {
    const recordBytes = recordSizes.reduce((sum, bytes) => sum + bytes, 0);
    const used = this.usageOf(writer);
    const ownKeys = keys.filter((key) => countsToward(writer, this.charges.get(key)));
    const freed = sizeOf(ownKeys.map((key) => this.versions.stored(key)));
    const isOver = (before: number, growth: number, max: number): boolean =>
      max > 0 && growth > 0 && before + growth > 2 * max;
    return (
      isOver(used.keys, recordSizes.length - freed.keys, writer.quota.maxKeys) ||
      isOver(used.bytes, recordBytes - freed.bytes, writer.quota.maxBytes)
    );
  }

  /**
   * True if the events increase the token's usage and leave it above its quota. `chargeOf` returns the charge for each
   * key that they write.
   */
  exceeds(
    writer: Principal,
    events: readonly ModelEvent[],
    clusterVersion: number,
    chargeOf = (key: string) => chargeFor(writer, key),
  ): boolean {
    // Replacing a start report is always allowed, because the replica may have written the previous one.
    const replacesReport = ({ key, before, after }: ModelEvent): boolean =>
      /^kvd\/queue\/[^/]+\/started\//.test(key) &&
      after !== null &&
      before?.value.length === after.value.length;
    if (supports(clusterVersion, 'job-life-cycle') && events.length === 1 && events.every(replacesReport))
      return false;
    const used = this.usageOf(writer);
    const replaced = events.filter(({ key }) => countsToward(writer, this.charges.get(key)));
    const written = events.filter(({ key }) => countsToward(writer, chargeOf(key)));
    const removed = sizeOf(replaced.map(({ before }) => before));
    const added = sizeOf(written.map(({ after }) => after));
    const writesOnlyWorkerKeys = events.every(
      ({ key, after }) => after === null || isWorkerKey(key, clusterVersion),
    );
    const quotaMultiplier = writesOnlyWorkerKeys ? 2 : 1;
    // A `max` of 0 means no limit.
    const isOver = (unit: keyof TokenStorageUsage, max: number): boolean =>
      max > 0 &&
      added[unit] > removed[unit] &&
      used[unit] - removed[unit] + added[unit] > max * quotaMultiplier;
    return isOver('keys', writer.quota.maxKeys) || isOver('bytes', writer.quota.maxBytes);
  }
}

/**
 * True if the transaction is exempt from quotas: it only moves jobs to another state, with errors and results of at
 * most 512 bytes.
 */
export function isQuotaExempt(operations: readonly TxnOperation[], clusterVersion: number): boolean {
  const nonExempt = operations.filter((each) => {
    if (each.type === 'move-job') return each.value.length > 512;
    if (each.type === 'complete-job') return each.result.length > 512;
    if (each.type === 'fail-job') return each.error.length + Buffer.byteLength(each.cause) > 512;
    return ![
      'release-job',
      'suspend-job',
      'retry-job',
      'run-job-now',
      'resume-job',
      'request-cancel',
      'withdraw-wait',
      'move-wait',
    ].includes(each.type);
  });
  return supports(clusterVersion, 'strict-queues') && nonExempt.length === 0;
}

function chargeFor(writer: Principal | null, key: string): Charge | undefined {
  const range = writer?.writable.rangeContaining(Buffer.from(key, 'latin1'));
  return writer === null || range === undefined ? undefined : { owner: writer.owner, range };
}

/**
 * True if the charge counts toward this token's usage: the token wrote the key, and may still write somewhere in the
 * permission range that allowed that write.
 */
function countsToward(token: Principal, charge: Charge | undefined): boolean {
  return charge?.owner === token.owner && token.writable.overlaps(charge.range);
}

function sizeOf(entries: readonly (ModelEntry | null)[]): TokenStorageUsage {
  const present = entries.filter((entry) => entry !== null);
  const bytes = present.reduce((sum, { key, value }) => sum + key.length + value.length, 0);
  return { keys: present.length, bytes };
}

function isWorkerKey(key: string, clusterVersion: number): boolean {
  const [top, queues, queue, kind = '', ...rest] = key.split('/');
  const kinds = supports(clusterVersion, 'strict-queues') ? STRICT_WORKER_KINDS : WORKER_KINDS;
  const isWorkerKind =
    kinds.includes(kind) || (kind === 'resume' && supports(clusterVersion, 'event-history'));
  return top === 'kvd' && queues === 'queue' && queue !== '' && isWorkerKind && rest.length > 0;
}
