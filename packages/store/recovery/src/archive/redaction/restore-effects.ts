/** Restores a recovery point from redacted files: writes the records of a base, and the effects up to the target. */
import { mkdir, rm } from 'node:fs/promises';
import { join } from 'node:path';
import { type ArchiveDirectory, ArchiveError, type BaseBackup } from '@kvd/archive';
import type { Slot } from '@kvd/paxos';
import type { Revision } from '@kvd/store-protocol';
import { type ClockStamp, DEFAULT_STATE_OPTIONS, type StateHead } from '@kvd/state';
import {
  ALL_KEYS,
  asBuffer,
  asPromise,
  closeStore,
  LevelStore,
  type Pair,
  type StoreOp,
  writeAll,
} from '@kvd/storage';
import type { RecoveryTarget, RestorePlan } from '../restore-plan.js';
import { BackupError } from '../../errors.js';
import { withoutHistory } from '../../bootstrap/convert-snapshot.js';
import { openState } from '../../recover/open-copy.js';
import { type StateBuilder, writeState } from '../../recover/state-builder.js';
import { isDamage } from '../damage.js';
import type { ArchiveReplayResult } from '../replay.js';
import { type EffectItem, readEffects } from './effects-format.js';
import { ERASURE_LIST, readErasureList } from './redactor.js';

const STORE_OPTIONS = {
  createIfMissing: true,
  writeBufferBytes: 32 * 1024 * 1024,
  cacheBytes: 0,
  compression: true,
};
const PAGE_RECORDS = 1024;

type Point = Extract<EffectItem, { type: 'point' }>;

/**
 * Builds the state in `scratch`, a new directory. Erased keys are placeholders in it until their erasures are applied.
 * @throws ArchiveError damaged, newer-format; BackupError: the base is damaged; StoreError
 */
export async function restoreEffects(
  directory: ArchiveDirectory,
  { base, window }: RestorePlan,
  target: RecoveryTarget,
  scratch: string,
): Promise<ArchiveReplayResult> {
  const recordsPath = join(scratch, 'records');
  const statePath = join(scratch, 'restored');
  await mkdir(scratch, { recursive: true });
  const cursor = new EffectCursor(base, target);
  const records = await LevelStore.open(recordsPath, STORE_OPTIONS);
  try {
    const applyFile = async (name: string): Promise<void> => {
      for await (const items of readEffects(directory, name)) await writeAll(records, cursor.writesOf(items));
      cursor.endFile();
    };
    await applyFile(base.name).catch((error: unknown) => {
      throw isDamage(error) ? new BackupError('damaged', error.message) : error;
    });
    for (const { name, last } of window.segments)
      if (last > base.slot && !cursor.hasReachedTarget) await applyFile(name);
    const listed = new Set((await readErasureList(directory)).map(({ revision }) => revision));
    if ([...cursor.erasedAt].some((revision) => !listed.has(revision)))
      throw new ArchiveError(
        'damaged',
        `${ERASURE_LIST} is missing, damaged or out of date: copy the archive again, or let kvctl archive run rebuild it`,
      );
    await writeState(statePath, async (state) => {
      await copyRecords(records, state);
      return cursor.head();
    });
  } finally {
    await closeStore(records);
    await rm(recordsPath, { recursive: true, force: true });
  }
  const state = await openState(statePath, { ...DEFAULT_STATE_OPTIONS, keepsHistory: false });
  return { state, comparedThrough: cursor.comparedThrough, revisionStamp: cursor.revisionStamp };
}

/** Follows the items of consecutive files, and selects those that lead to the target. No I/O. */
class EffectCursor {
  comparedThrough: Slot = 0;
  revisionStamp: ClockStamp | undefined;
  /** The revisions of the erasures that must be applied to delete the placeholders. */
  readonly erasedAt = new Set<Revision>();
  #slot: Slot;
  #revision: Revision;
  #clusterMs = 0;
  #head: StateHead | undefined;
  /** Files may overlap, so the slots through this one are skipped. */
  #previousFileEnd: Slot = 0;
  #isSelected = true;

  constructor(
    private readonly base: BaseBackup,
    private readonly target: RecoveryTarget,
  ) {
    this.#slot = base.slot;
    this.#revision = base.revision;
  }

  /** Meaningful between files. */
  get hasReachedTarget(): boolean {
    return this.#isPastTarget(this.#slot + 1);
  }

  writesOf(items: readonly EffectItem[]): readonly StoreOp[] {
    const writes: StoreOp[] = [];
    for (const item of items) {
      if (item.type === 'point') this.#onPoint(item);
      if (item.type === 'compared') this.comparedThrough = item.slot;
      if (!this.#isSelected) continue;
      if (item.type === 'head') this.#head = item.head;
      if (item.type === 'placeholder') this.erasedAt.add(item.erasedAt);
      if ('key' in item) writes.push({ key: asBuffer(item.key), value: item.value && asBuffer(item.value) });
    }
    return writes;
  }

  endFile(): void {
    this.#previousFileEnd = this.#slot;
  }

  head(): StateHead {
    if (this.#head === undefined) throw new ArchiveError('damaged', `${this.base.name}: its head is missing`);
    const clusterMs = Math.max(this.#head.clusterMs, this.#clusterMs);
    return withoutHistory({ ...this.#head, appliedThrough: this.#slot, revision: this.#revision, clusterMs });
  }

  #onPoint({ slot, revision, clusterMs, stamp }: Point): void {
    this.#isSelected = slot > this.#previousFileEnd && !this.#isPastTarget(slot);
    if (!this.#isSelected) return;
    if (revision > this.#revision) this.revisionStamp = stamp ?? undefined;
    this.#slot = slot;
    this.#revision = revision;
    this.#clusterMs = clusterMs;
  }

  #isPastTarget(nextSlot: Slot): boolean {
    const { slot = Number.POSITIVE_INFINITY, revision = Number.POSITIVE_INFINITY } = this.target;
    return nextSlot > slot || this.#revision >= revision;
  }
}

async function copyRecords(records: LevelStore, state: StateBuilder): Promise<void> {
  const reader = records.range(ALL_KEYS);
  try {
    for (;;) {
      const pairs = await asPromise<readonly Pair[]>((done) => reader.next(PAGE_RECORDS, done));
      if (pairs.length === 0) return;
      for (const [key, record] of pairs) await state.add(key, record);
    }
  } finally {
    reader.close();
  }
}
