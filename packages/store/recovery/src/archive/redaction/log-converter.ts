/** Converts a base backup to a redacted base, and the log after it to a redacted segment, by replaying that log. */
import { setImmediate } from 'node:timers/promises';
import { isDeepStrictEqual } from 'node:util';
import type { Slot } from '@kvd/paxos';
import type { Erasure } from '@kvd/store-protocol';
import { ApplyError } from '@kvd/log-core';
import {
  applyOffline,
  BackgroundFlush,
  decodeChunk,
  DEFAULT_STATE_OPTIONS,
  EffectRecorder,
  isRecordedInEffects,
  type KvState,
  NO_HISTORY_METRICS,
  type StateHead,
} from '@kvd/state';
import { closeStore, Hash64 } from '@kvd/storage';
import { BackupDecoder } from '../../backup/backup-decoder.js';
import { installBackup } from '../../backup/backup-source.js';
import { createState } from '../../recover/open-copy.js';
import { redactedBaseName, redactedSegmentName, withScratch } from './redacted-files.js';
import type { RestorePlan } from '../restore-plan.js';
import { isDamage } from '../damage.js';
import { FLUSH_BYTES, FLUSH_KEYS } from '../replay.js';
import {
  type ArchiveDirectory,
  type BaseBackup,
  itemsAfter,
  type RecoveryWindow,
  stampOf,
} from '@kvd/archive';
import { type EffectItem, type EffectsSummary, EffectsWriter, NO_SUMMARY } from './effects-format.js';
import type { Redactor } from './redactor.js';

/** The archiver runs with much less memory than a replica. */
const STATE_OPTIONS = { ...DEFAULT_STATE_OPTIONS, cacheBytes: 32 * 1024 * 1024, keepsHistory: false };
/** The replay yields this often, so that the archiver keeps up with the cluster meanwhile. */
const SLOTS_PER_TURN = 16;

/** The log is damaged, cannot be applied, or leads to another state than the replicas had. */
export class UnusableLogError extends Error {
  constructor(
    readonly usableThrough: Slot,
    reason: string,
  ) {
    super(reason);
  }
}

export class LogConverter {
  constructor(
    private readonly directory: ArchiveDirectory,
    private readonly redactor: Redactor,
    private readonly signal: AbortSignal | undefined,
  ) {}

  /** @throws BackupError */
  convertBase({ name, slot, revision, wallMs, version }: BaseBackup): Promise<void> {
    return EffectsWriter.write(this.directory, redactedBaseName(slot), async (writer) => {
      await writer.add([{ type: 'base', revision, wallMs, version }]);
      const decoder = new BackupDecoder();
      for await (const bytes of this.directory.read(name)) {
        this.signal?.throwIfAborted();
        const writes: EffectItem[] = [];
        for (const item of decoder.push(bytes).flatMap(decodeChunk))
          if (item.type === 'record' && isRecordedInEffects(item.key))
            writes.push({ type: 'write', key: item.key, value: item.record });
        await writer.add(writes.map(this.redactor.redact));
      }
      await writer.add([headItemOf(decoder.finish().header.head)]);
      return NO_SUMMARY;
    });
  }

  /**
   * Converts the slots after the plan's base backup, through `lastSlot`.
   * @throws UnusableLogError; no segment is written then
   */
  async convertLog(plan: RestorePlan, lastSlot: Slot): Promise<void> {
    const { directory, signal } = this;
    if (lastSlot <= plan.base.slot) return;
    await withScratch(directory, async (scratch) => {
      const state = await createState(scratch, STATE_OPTIONS);
      try {
        await installBackup(state, directory.read(plan.base.name), () => signal?.throwIfAborted());
        const name = redactedSegmentName(plan.base.slot + 1, lastSlot);
        await EffectsWriter.write(directory, name, (writer) => this.#replay(state, plan, lastSlot, writer));
      } finally {
        await closeStore(state);
      }
    });
  }

  async #replay(
    state: KvState,
    plan: RestorePlan,
    lastSlot: Slot,
    writer: EffectsWriter,
  ): Promise<EffectsSummary> {
    const recorder = new EffectRecorder(state);
    const flush = new BackgroundFlush(state);
    const erasures: Erasure[] = [];
    let settings: Pick<StateHead, 'configurations' | 'retention'> = state.diskHead;
    let comparedThrough = plan.base.slot;
    let latestMs = plan.base.wallMs;
    try {
      for await (const item of itemsAfter(this.directory, plan)) {
        if (item.type === 'state' && item.slot === state.appliedThrough) {
          if (item.stateHash !== state.stateHash)
            throw new UnusableLogError(comparedThrough, "its replay differs from the replicas' state");
          comparedThrough = item.slot;
        }
        if (item.type !== 'entry') continue;
        if (item.slot > lastSlot) break;
        this.signal?.throwIfAborted();
        const { lastId } = state.erasures;
        await applyOffline(state, item);
        erasures.push(...state.erasures.list(lastId, state.erasures.lastId - lastId));
        const batch = stampOf(item.value);
        const stamp = batch === undefined ? null : { clusterMs: batch.clusterMs, wallMs: batch.wallMs };
        latestMs = Math.max(latestMs, stamp?.wallMs ?? 0);
        const { clusterMs, configurations, retention } = state.model;
        for (const { revision, writes } of recorder.takeSlot()) {
          await writer.add([{ type: 'point', slot: item.slot, revision, clusterMs, stamp }]);
          await writer.add(writes.map((write) => this.redactor.redact({ type: 'write', ...write })));
        }
        if (retention !== settings.retention || !isDeepStrictEqual(configurations, settings.configurations)) {
          settings = { configurations, retention };
          await writer.add([headItemOf(state.model.head(state.diskHead))]);
        }
        await flush.onApplied(FLUSH_KEYS, FLUSH_BYTES);
        if (item.slot % SLOTS_PER_TURN === 0) await setImmediate();
      }
    } catch (error) {
      if (!isDamage(error) && !(error instanceof ApplyError)) throw error;
      if (state.appliedThrough < lastSlot) throw new UnusableLogError(state.appliedThrough, error.message);
    }
    await this.redactor.addErasures(erasures);
    await writer.add([{ type: 'compared', slot: comparedThrough }]);
    const completeMs = completeMsAt(plan.window, lastSlot) ?? latestMs;
    return { lastSlot, latestMs, completeMs, revision: state.revision };
  }
}

/** The hashes are cleared, because they would let a reader test guesses of an erased value. */
function headItemOf(head: StateHead): EffectItem {
  const hashes = { runningHash: new Hash64(), contentHash: new Hash64() };
  return { type: 'head', head: { ...head, ...NO_HISTORY_METRICS, ...hashes } };
}

/** The time up to which the log through this slot is complete, if a file ends there. */
function completeMsAt({ segments, bases }: RecoveryWindow, lastSlot: Slot): number | undefined {
  return (
    segments.find(({ last }) => last === lastSlot)?.completeMs ??
    bases.find(({ slot }) => slot === lastSlot)?.wallMs
  );
}
