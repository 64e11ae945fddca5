/**
 * Keeps the id of each call of a handler, such as `page#2`, with that call. No I/O.
 *
 * A call is identified by its scope, its name, and its number within that scope. Its id is numbered across the job, in the order in which
 * the calls were first made. The id names the call's outcome, wait and child, and gives a step its idempotency key.
 *
 * Rule H13: from the first scope that a handler opens on, a call's id is stored before the call has any effect, and never changes.
 * Why: a retry or new code can change how the branches interleave, and the same order would then give the ids to other calls.
 * Why the ids are not derived from the scopes: released workers number the calls in order, and must be able to take over the job.
 * Persists: the call records `wait/ID/kvd:calls/NUMBER`. A retry forgets none of them.
 */
import { createHash } from 'node:crypto';
import {
  backoffWaitsOf,
  CALL_RECORD_PREFIX,
  PARENT_RECORD,
  PATCH_STEP_PREFIX,
  CANCEL_REQUEST,
  callEventOf,
  jsonMembers,
  type StoredHistory,
  type StoredWait,
} from '@kvd/store-protocol';
import { type Call, SKIPPED_STEP } from './call.js';

/** A record is rewritten until it is full, so it has to be small. */
const ENTRIES_PER_RECORD = 64;
const HASH_LENGTH = 12;

/** Steps and waits have separate keys, and can share an id after a step has failed (step-scope.ts). */
type Kind = 'step' | 'wait';

/** Names can be long, so a record has hashes: that of a call's identity, the number in its id, and that of its kind and id. */
type Entry = readonly [identity: string, number: number, id: string];

/** A call, with its scope and its number in that. */
interface Identified {
  readonly call: Call;
  readonly scopeId: string;
  readonly numberInScope: number;
  /** False before the first scope. The order of those calls cannot change. */
  readonly needsEntry: boolean;
  /** Finds the id of a compensation that an earlier run has made in another `job.nonCancelable()` (scope.ts). */
  readonly alias: string | undefined;
}

export class CallIds {
  private readonly numbers = new Map<string, number>();
  /** The hashes of the ids that have an entry. */
  private readonly owned = new Set<string>();
  /** The ids that the history has, and those that this run has given out, each after its kind. */
  private readonly stored = new Set<string>();
  private readonly given = new Set<string>();
  /** For each name, the number from which to look for an unused id. */
  private readonly nextUnused = new Map<string, number>();
  /** The calls that were made before the history was loaded. Null afterward. */
  private early: Identified[] | null = [];
  private lastRecord = { number: 0, entries: [] as Entry[] };
  /** The names of the call records that are stored, or about to be. */
  private readonly recordNames = new Set<string>();
  /** The records that have changed, by name. Null stands for a deletion. */
  private readonly unsaved = new Map<string, Entry[] | null>();
  /** The entries that no record has yet. */
  private readonly newEntries = new Map<Call, Entry[]>();

  /** Takes every withdrawn wait of the history, and keeps the call records. A client can store any bytes there. */
  addRecord(name: string, record: string): void {
    if (name.startsWith(CALL_RECORD_PREFIX)) this.recordNames.add(name);
    const number = Number(name.slice(CALL_RECORD_PREFIX.length));
    if (!name.startsWith(CALL_RECORD_PREFIX) || !Number.isSafeInteger(number)) return;
    const calls: unknown = JSON.parse(jsonMembers(record).get('calls') ?? '[]');
    const entries = (Array.isArray(calls) ? calls : []).filter(isEntry);
    for (const [identity, numberInId, id] of entries) {
      this.numbers.set(identity, numberInId);
      this.owned.add(id);
    }
    if (number >= this.lastRecord.number) this.lastRecord = { number, entries };
  }

  /** True if a structured handler has opened a scope in this job. */
  get hasEntries(): boolean {
    return this.owned.size > 0;
  }

  /** True if a call in this history has no entry, as when a released worker has made it. Only the order of the calls then identifies it. */
  hasCallWithoutEntry(history: StoredHistory): boolean {
    return idsIn(history).some((id) => !this.owned.has(hashOf(id)));
  }

  onLoaded(history: StoredHistory): void {
    if (this.owned.size > 0) for (const id of idsIn(history)) this.stored.add(id);
    const { early } = this;
    this.early = null;
    for (const identified of early ?? []) this.assign(identified);
  }

  /** The call has the id that the order of this run gives it. It keeps that, unless it already has another, or that one is taken. */
  assign(identified: Identified): void {
    if (this.early !== null) return void this.early.push(identified);
    const { call, scopeId, numberInScope, needsEntry, alias } = identified;
    if (call.type === 'child') this.setFlag(PARENT_RECORD);
    const kind = kindOf(call);
    const proposed = kind === 'step' ? call.id : call.storedId;
    if (!needsEntry && this.owned.size === 0) return void this.given.add(`${kind} ${proposed}`);
    const identity = hashOf(JSON.stringify([scopeId, kind, call.name, numberInScope]));
    const identities = alias === undefined ? [identity] : [identity, hashOf(alias)];
    const isAvailable = (number: number | undefined): boolean =>
      number !== undefined && !this.given.has(`${kind} ${idOf(call.name, number)}`);
    const known = identities.map((each) => this.numbers.get(each)).find(isAvailable);
    const isFree = known === undefined && !this.isTaken(`${kind} ${proposed}`);
    const number =
      known ?? (isFree ? Number(proposed.slice(call.name.length + 1) || 1) : this.unusedNumber(call.name));
    const id = idOf(call.name, number);
    call.hasNewId = needsEntry && known === undefined;
    const outdated = identities.filter((each) => this.numbers.get(each) !== number);
    if (outdated.length > 0 && (needsEntry || !isFree)) {
      const hash = hashOf(`${kind} ${id}`);
      this.newEntries.set(
        call,
        outdated.map((each) => [each, number, hash]),
      );
      this.owned.add(hash);
    }
    this.given.add(`${kind} ${id}`);
    if (id === proposed) return;
    call.id = id;
    if (kind === 'wait') call.storedId = id;
  }

  private isTaken(id: string): boolean {
    return this.given.has(id) || this.owned.has(hashOf(id));
  }

  private unusedNumber(name: string): number {
    const isUsed = (id: string): boolean => this.stored.has(id) || this.isTaken(id);
    let number = this.nextUnused.get(name) ?? 1;
    while (isUsed(`step ${idOf(name, number)}`) || isUsed(`wait ${idOf(name, number)}`)) number += 1;
    this.nextUnused.set(name, number + 1);
    return number;
  }

  /** A flag is an empty call record. It is stored before the next step starts, or with the next write. */
  setFlag(name: string): void {
    if (!this.recordNames.has(name)) this.unsaved.set(name, []);
    this.recordNames.add(name);
  }

  clearFlag(name: string): void {
    if (this.recordNames.delete(name)) this.unsaved.set(name, null);
  }

  hasFlag(name: string): boolean {
    return this.recordNames.has(name);
  }

  /** Has the last record stored, even if it is empty. */
  touch(): void {
    this.unsaved.set(CALL_RECORD_PREFIX + this.lastRecord.number, this.lastRecord.entries);
  }

  /** Adds the new entries to the records. Returns how many records are unsaved. */
  updateRecords(): number {
    for (const [call, entries] of this.newEntries) {
      if (call.withholdsId) continue;
      if (this.lastRecord.entries.length >= ENTRIES_PER_RECORD)
        this.lastRecord = { number: this.lastRecord.number + 1, entries: [] };
      this.lastRecord.entries.push(...entries);
      this.newEntries.delete(call);
      this.touch();
    }
    return this.unsaved.size;
  }

  /** Returns up to `max` changed records, and what to call when they are stored. A call may change one of them meanwhile. */
  changes(max: number): {
    readonly records: readonly [name: string, value: string | null][];
    onSaved(): void;
  } {
    const taken = [...this.unsaved]
      .slice(0, max)
      .map(([name, calls]) => ({ name, calls, length: calls?.length }));
    return {
      records: taken.map(({ name, calls }) => [
        name,
        calls && JSON.stringify({ withdrawn: { sinceMs: 0 }, calls }),
      ]),
      onSaved: () => {
        for (const { name, calls, length } of taken) if (calls?.length === length) this.unsaved.delete(name);
      },
    };
  }
}

/** Rule J12: in work(), this flag says that a compensation for the request to cancel has begun, even if no step has ended since. */
export function compensationFlagOf(request: StoredWait): string {
  return `${CALL_RECORD_PREFIX}compensating/${request.endMs}`;
}

export function kindOf({ type }: Call): Kind {
  return type === 'step' || type === 'transaction' ? 'step' : 'wait';
}

function idOf(name: string, number: number): string {
  return number === 1 ? name : `${name}#${number}`;
}

/** The ids of the handler's own calls, each after its kind. */
function idsIn({ steps, waits }: StoredHistory): string[] {
  const backoffs = backoffWaitsOf(steps);
  const stepIds = steps
    .flatMap((step) => callEventOf(step)?.call ?? [])
    .filter((id) => id !== SKIPPED_STEP && !id.startsWith(PATCH_STEP_PREFIX));
  const waitIds = waits
    .map(({ name }) => name)
    .filter((name) => name !== CANCEL_REQUEST && !backoffs.has(name));
  return [...stepIds.map((id) => `step ${id}`), ...waitIds.map((id) => `wait ${id}`)];
}

export function hashOf(text: string): string {
  return createHash('sha256').update(text).digest('base64url').slice(0, HASH_LENGTH);
}

function isEntry(entry: unknown): entry is Entry {
  const [identity, number, id] = Array.isArray(entry) ? (entry as unknown[]) : [];
  return typeof identity === 'string' && Number.isSafeInteger(number) && typeof id === 'string';
}
