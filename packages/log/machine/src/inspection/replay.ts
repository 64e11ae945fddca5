/** Brings a new machine to a state of a source or a backup. It only restores and applies: no timer fires. */
import { Readable } from 'node:stream';
import { KvdError } from '@kvd/protocol';
import type { Outcome } from '@kvd/protocol/machine';
import { damaged } from '@kvd/storage';
import type { LogEntry } from '../api.js';
import { entryOf } from '../calls/entry-reader.js';
import type { Machine, SnapshotChunks } from '../machine.js';
import type { MachineFiles } from '../ports.js';
import { BACKUP_MAGIC, readBackup } from '../recovery/backup-format.js';
import { writeFile } from '../files/whole-files.js';
import { SlotApplier } from '../state/slot-applier.js';
import { MachineDriver, MachineError } from '../driver/machine-driver.js';
import type { Metadata } from '../metadata/metadata.js';
import { contradiction } from '../outcomes/outcome-ledger.js';
import { OutcomeTable } from '../outcomes/outcome-runs.js';
import { capture, machineBytesIn } from '../snapshots/snapshot-file.js';
import type { EncodedCommand } from '../wire.js';
import { type Base, type Bases, basesOf, bySlot, checkSameLineage, intactMetadataOf } from './bases.js';
import { effectsOf, OriginalResults } from './original-results.js';
import { planReplay, type ReplayPlan, type ReplayTarget } from './replay-plan.js';
import type { Replay, ReplayedEntry } from './results.js';
import { SkipList } from './skip.js';
import { isHole, type Outcomes, outcomesIn, type SlotSource } from './source.js';
import { StoredSnapshot } from './stored-snapshot.js';

export interface ReplayRequest {
  readonly source: SlotSource | null;
  readonly backup: SnapshotChunks | null;
  readonly machine: Machine;
  readonly target: ReplayTarget;
  /** The indexes of the commands to leave out. */
  readonly skip: readonly number[];
  readonly onApplied: ((entry: ReplayedEntry) => unknown) | null;
  /** An empty directory, which is needed until the replay ends. */
  readonly scratch: MachineFiles;
}

const NO_EVENTS = new Uint8Array(0);

/** The source of a replay that has only a backup. */
const NO_SLOTS: SlotSource = {
  snapshots: [],
  truncatedThrough: 0,
  committedThrough: 0,
  completeThroughMs: 0,
  whyIncomplete: null,
  slots: () => Readable.from([]),
};

/** @throws KvdError, StoreError, and what `onApplied` throws */
export async function replay(request: ReplayRequest): Promise<Replay> {
  const source = request.source ?? NO_SLOTS;
  const skip = new SkipList(request.skip);
  const plan = await planReplay(source, await findBases(request), request.target, skip);
  const driver = new MachineDriver(request.machine, request.scratch);
  await driver.recover();
  if (driver.index > 0)
    throw new KvdError(
      'KVD_BAD_REQUEST',
      `durableIndex() is ${driver.index}, but a replay needs a machine with empty storage; the machine was not changed`,
    );
  const originals = new OriginalResults(request.scratch);
  const planned = { ...request, source, plan, skip, driver, originals };
  const base = skip.affectsAnyThrough(plan.index) ? await applyOriginals(planned) : plan.base;
  const metadata = await restore(driver, base);
  const changes = await applyWithout(planned, metadata).finally(() => originals.close());
  metadata.skipChecksum = skip.extendChecksum(metadata.skipChecksum);
  if (!skip.isEmpty) metadata.jumps.rewrittenThrough = plan.index;
  return { index: plan.index, ...changes, backup: async () => backupOf(driver, metadata) };
}

async function findBases({ source, backup, scratch }: ReplayRequest): Promise<Bases> {
  const { bases, problems } = source === null ? { bases: [], problems: [] } : await basesOf(source);
  if (backup === null) return { bases, problems };
  const base = await spool(backup, scratch);
  if (source !== null) await checkSameLineage(source, bases, base);
  return { bases: [...bases, base].sort(bySlot), problems };
}

/** A machine gets only a snapshot that was verified to its end, and a stream can be read only once. */
async function spool(backup: SnapshotChunks, scratch: MachineFiles): Promise<Base> {
  async function* bytesOf(): AsyncGenerator<Buffer> {
    for await (const { bytes } of readBackup(backup)) yield bytes;
  }
  await writeFile(scratch, 'backup', bytesOf());
  const snapshot = StoredSnapshot.ofFile(scratch, 'backup');
  const head = await snapshot.readHead();
  if (head === null) throw damaged('the backup can no longer be read');
  return { head, snapshot };
}

async function restore(driver: MachineDriver, base: Base): Promise<Metadata> {
  const snapshot = base.snapshot ?? base.initialSnapshot ?? null;
  const damage = (await snapshot?.verify()) ?? null;
  if (damage !== null) throw damaged(damage);
  const { index, version } = (await snapshot?.readHead()) ?? base.head;
  driver.requireVersion(version);
  const metadata = await intactMetadataOf(base);
  if (snapshot === null) driver.requireUnused();
  else {
    const hash = (await snapshot.summarize()).hash || null;
    // A restore that fails may not have read to the end, which would close the file.
    await using chunks = machineBytesIn(snapshot.blocks());
    await driver.restore({ chunks, hash, unpublished: metadata.unpublished.splice(0) }, { index, version });
  }
  return metadata;
}

interface PlannedReplay extends Pick<ReplayRequest, 'onApplied' | 'scratch'> {
  readonly originals: OriginalResults;
  readonly source: SlotSource;
  readonly plan: ReplayPlan;
  readonly skip: SkipList;
  readonly driver: MachineDriver;
}

/** Applies the commands as the cluster has, for their results. Returns the base that takes the machine back. */
async function applyOriginals(planned: PlannedReplay): Promise<Base> {
  const { skip, driver, originals, scratch } = planned;
  let { base } = planned.plan;
  const metadata = await restore(driver, base);
  const { head } = metadata;
  const steps = applySlots(planned, metadata, {
    withhold: (index, outcomes) => skip.earlierRejection(index, outcomes),
    onApplied: (_command, outcome, events, isContradicted) => {
      if (isContradicted) throw contradiction(head.index, { isRejected: true });
      if (skip.affects(head.index)) originals.add(outcome, events);
    },
  });
  try {
    for await (const _ of steps) {
      if (base.snapshot === null && head.version > 0 && head.index === 0)
        base = await spool(backupOf(driver, metadata), scratch);
      await originals.flush();
    }
  } catch (error) {
    // A program may no longer accept the command that is to be skipped, which must not prevent the recovery.
    if (!(error instanceof MachineError) || base.snapshot === null) throw error;
  } finally {
    await originals.finish();
  }
  return base;
}

/** Applies the commands that are not skipped, and finds what has changed for their callers. */
async function applyWithout(
  planned: PlannedReplay,
  metadata: Metadata,
): Promise<Pick<Replay, 'rejected' | 'changed'>> {
  const { skip, originals, onApplied } = planned;
  const { head } = metadata;
  const rejected: number[] = [];
  const unreported: ReplayedEntry[] = [];
  const steps = applySlots(planned, metadata, {
    withhold: (index, outcomes) => skip.withhold(index, outcomes),
    onApplied: (command, outcome, events, isContradicted) => {
      const isRejected = outcome.type === 'failed';
      // Only a skipped command explains another outcome (O2).
      if (isContradicted && head.index < skip.first) throw contradiction(head.index, { isRejected });
      if (isContradicted) rejected.push(head.index);
      if (skip.affects(head.index)) originals.compareLater(head.index, command.bytes, outcome, events);
      if (onApplied !== null)
        unreported.push({
          ...(entryOf(head, command, isRejected) as LogEntry),
          ...effectsOf(outcome, events),
        });
    },
    shouldYield: () => unreported.length > 0,
  });
  for await (const _ of steps) {
    await originals.compare();
    for (const entry of unreported.splice(0)) await onApplied?.(entry);
  }
  return { rejected, changed: originals.changed };
}

interface Pass {
  withhold(index: number, outcomes: Outcomes): Outcome | null;
  /** Called after each command that the machine has got. `isContradicted`: only one of the machine and the cluster has rejected it. */
  onApplied(command: EncodedCommand, outcome: Outcome, events: Uint8Array, isContradicted: boolean): void;
  shouldYield?(): boolean;
}

/**
 * Yields after each slot, and where the pass asks for that.
 *
 * A batch that is left unfinished has admitted its current group to the sessions, and has not advanced the slot. Neither
 * matters to a cluster that is restored from that state: it has new sessions, and chooses that slot anew.
 */
async function* applySlots(
  { source, plan, driver }: PlannedReplay,
  metadata: Metadata,
  pass: Pass,
): AsyncGenerator<void, void> {
  const { head } = metadata;
  const isAtTarget = (): boolean => plan.isInsideBatch && head.index === plan.index;
  let original: Outcomes = new OutcomeTable();
  const { outbox } = driver;
  let seenIndex = driver.index;
  const applier = new SlotApplier({
    metadata,
    driver,
    commandsPerCheck: 1,
    withhold: (index) => pass.withhold(index, original),
    onOutcome: (command, outcome) => {
      // The machine gets neither a command that is withheld, nor the retry of an id.
      if (driver.index === seenIndex) return;
      seenIndex = driver.index;
      const events = outbox.lastIndex === head.index ? outbox.pending.at(-1)?.bytes : undefined;
      // A restored cluster has no history before its backup, so it could not deliver these events, and only needs their index.
      metadata.publishedIndex = Math.max(metadata.publishedIndex, outbox.lastIndex);
      outbox.dropThrough(head.index);
      const isContradicted = original.get(head.index)?.isRejected === (outcome.type !== 'failed');
      pass.onApplied(command, outcome, events ?? NO_EVENTS, isContradicted);
    },
    shouldYield: () => isAtTarget() || pass.shouldYield?.() === true,
  });
  if (head.slot === plan.slot) return;
  for await (const found of source.slots(head.slot + 1, plan.slot)) {
    if (isHole(found)) throw damaged(found.reason);
    original = await outcomesIn(source, found, metadata.nextIndex);
    for (const _ of applier.apply(found.slot, found.value)) {
      yield;
      if (isAtTarget()) return;
    }
    yield;
  }
}

function backupOf(driver: MachineDriver, metadata: Metadata): Readable {
  const { index, version } = metadata.head;
  if (version === 0)
    throw new KvdError(
      'KVD_STORAGE',
      'there is no state to back up: the cluster had not begun to accept commands',
    );
  const { blocks } = capture(metadata, driver.snapshot({ index, version }));
  async function* chunks(): AsyncGenerator<Buffer> {
    yield Buffer.from(BACKUP_MAGIC);
    yield* blocks;
  }
  return Readable.from(chunks(), { objectMode: false });
}
