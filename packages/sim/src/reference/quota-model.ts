/**
 * The reference model of quotas, as described in SECURITY.md ("Teams"). The production code keeps running totals. This
 * model only records which token is charged for each key, and sums the keys on every query, so no total can drift.
 */
import {
  type Principal,
  type KeyRange,
  STRICT_QUEUES_VERSION,
  type TxnOperation,
  type TokenStorageUsage,
} from '@kvd/protocol';
import type { ModelEntry, ModelEvent, MvccModel } from './versions.js';

/** The token that wrote a key last, and the range of its permissions that allowed the write. */
export interface Charge {
  readonly owner: string;
  readonly range: KeyRange;
}

/** Workers write these keys of a queue while they run jobs. Such writes may use twice the quota. */
const WORKER_KINDS = ['ready', 'later', 'running', 'failed', 'done', 'tries', 'error', 'notes', 'worker'];
const STRICT_WORKER_KINDS = [...WORKER_KINDS, 'step', 'started'];

export class QuotaModel {
  private readonly charges = new Map<string, Charge>();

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

  /** To be called after each revision. A key that a queue rewrites by itself keeps its charge. */
  forgetDeleted(): void {
    for (const key of this.charges.keys()) if (this.versions.get(key) === null) this.charges.delete(key);
  }

  /** A revoked token is charged for nothing, so a later token of the same name starts at zero. */
  forgetOwner(owner: string): void {
    for (const [key, charge] of this.charges) if (charge.owner === owner) this.charges.delete(key);
  }

  usageOf(token: Principal): TokenStorageUsage {
    const keys = [...this.charges].filter(([, charge]) => countsFor(token, charge));
    return sizeOf(keys.map(([key]) => this.versions.get(key)));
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
    const used = this.usageOf(writer);
    const replaced = events.filter(({ key }) => countsFor(writer, this.charges.get(key)));
    const written = events.filter(({ key }) => countsFor(writer, chargeOf(key)));
    const removed = sizeOf(replaced.map(({ before }) => before));
    const added = sizeOf(written.map(({ after }) => after));
    const factor = events.every(({ key, after }) => after === null || isWorkerKey(key, clusterVersion))
      ? 2
      : 1;
    const isOver = (unit: keyof TokenStorageUsage, max: number): boolean =>
      max > 0 && added[unit] > removed[unit] && used[unit] - removed[unit] + added[unit] > max * factor;
    return isOver('keys', writer.quota.maxKeys) || isOver('bytes', writer.quota.maxBytes);
  }
}

/** No quota refuses a transaction that only moves jobs, with errors and results of at most 512 bytes. */
export function onlyEndsJobs(operations: readonly TxnOperation[], clusterVersion: number): boolean {
  const others = operations.filter((each) => each.type !== 'move-job' || each.value.length > 512);
  return clusterVersion >= STRICT_QUEUES_VERSION && others.length === 0;
}

function chargeFor(writer: Principal | null, key: string): Charge | undefined {
  const range = writer?.writable.rangeContaining(Buffer.from(key, 'latin1'));
  return writer === null || range === undefined ? undefined : { owner: writer.owner, range };
}

/** A key counts only while the token may still write somewhere in the range through which it wrote the key. */
function countsFor(token: Principal, charge: Charge | undefined): boolean {
  return charge?.owner === token.owner && token.writable.overlaps(charge.range);
}

function sizeOf(entries: readonly (ModelEntry | null)[]): TokenStorageUsage {
  const present = entries.filter((entry) => entry !== null);
  const bytes = present.reduce((sum, { key, value }) => sum + key.length + value.length, 0);
  return { keys: present.length, bytes };
}

function isWorkerKey(key: string, clusterVersion: number): boolean {
  const [top, queues, queue, kind = '', ...rest] = key.split('/');
  const kinds = clusterVersion >= STRICT_QUEUES_VERSION ? STRICT_WORKER_KINDS : WORKER_KINDS;
  return top === 'kvd' && queues === 'queue' && queue !== '' && kinds.includes(kind) && rest.length > 0;
}
