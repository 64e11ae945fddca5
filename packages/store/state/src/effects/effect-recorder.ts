/**
 * Records what applying the log does to the state's records, revision by revision. Unlike commands, these effects do not
 * depend on each other's values, so an archive can redact them (ARCHIVE.md, "Purging after an erasure").
 *
 * It is only for a scratch state that is never reloaded, because it takes the tables' changes away from the flush.
 */
import type { Revision } from '@kvd/store-protocol';
import { keyBytes, type StoreOp } from '@kvd/storage';
import type { StateModel } from '../apply/state-model.js';
import { unprefixedKeyOf } from '../apply/table.js';
import { DeleteSet } from '../kv/delete-set.js';
import { inlineRecord, type KeyRecordChange } from '../kv/kv-record.js';
import type { KvState } from '../kv-state.js';
import {
  KIND_AUTH,
  KIND_ERASURE,
  KIND_EXPIRY_SUMMARY,
  KIND_JOURNAL,
  KIND_KEY,
  KIND_LEASE,
  KIND_LEASE_ATTACHMENT,
} from '../persistence/state-records.js';

/** Sessions and idempotency keys are left out, because their stored results contain copies of values. */
const RECORDED_KINDS: ReadonlySet<number | undefined> = new Set([
  KIND_AUTH,
  KIND_ERASURE,
  KIND_EXPIRY_SUMMARY,
  KIND_JOURNAL,
  KIND_KEY,
  KIND_LEASE,
  KIND_LEASE_ATTACHMENT,
]);
/** The flush number in the envelopes of the recorded table records. */
const FLUSH = 1;

/** True if effects include the record with this unprefixed key. */
export const isRecordedInEffects = (unprefixedKey: Buffer): boolean => RECORDED_KINDS.has(unprefixedKey[0]);

/** The writes that lead from one consistent state to the next. */
export interface Effect {
  /** The revision of the state after the writes. */
  readonly revision: Revision;
  /** In order, on unprefixed keys, and with all values inline. */
  readonly writes: StoreOp[];
}

export class EffectRecorder {
  private readonly model: StateModel;
  private effects: Effect[] = [];
  /** The last revision of the command that is being applied. What the command does after it belongs to it too. */
  private open: Effect | null = null;

  constructor({ model, slotApplier }: KvState) {
    this.model = model;
    model.journals.disableEviction();
    model.keySpace.onCommit = (changes) => this.onCommit(changes);
    slotApplier.onCommandApplied = () => {
      if (this.open !== null) this.addTableWrites(this.open);
      this.open = null;
    };
  }

  /** Call this after each slot. Returns one effect for each revision, and one for the rest of the slot if needed. */
  takeSlot(): readonly Effect[] {
    const { effects } = this;
    this.effects = [];
    const rest: Effect = { revision: this.model.revision, writes: [] };
    this.addTableWrites(rest);
    return effects.length > 0 && rest.writes.length === 0 ? effects : [...effects, rest];
  }

  private onCommit(changes: readonly (KeyRecordChange | DeleteSet)[]): void {
    const { keySpace, revision } = this.model;
    const writes: StoreOp[] = [];
    const write = (key: Buffer, record: Buffer | null): void => {
      const value = record && inlineRecord(keySpace.withValue(key, record));
      writes.push({ key: unprefixedKeyOf(KIND_KEY, key), value });
    };
    for (const change of changes) {
      if (change instanceof DeleteSet) for (const key of change.keys) write(keyBytes(key), null);
      else write(keyBytes(change.key), change.after);
    }
    this.open = { revision, writes };
    this.effects.push(this.open);
    this.addTableWrites(this.open);
  }

  private addTableWrites({ writes }: Effect): void {
    const { auth, erasures, expiry, journals, leases } = this.model;
    // A replica stores these totals at the end of the slot. Storing them earlier too does not change the outcome.
    auth.accounts.writeChanged();
    expiry.storeSummary();
    for (const table of [auth, erasures, expiry, journals, leases]) {
      if (table.dirtySize === 0) continue;
      for (const write of table.takeChanges(FLUSH)) if (isRecordedInEffects(write.key)) writes.push(write);
    }
  }
}
