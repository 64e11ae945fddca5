/**
 * Replaces the state by a snapshot: this replica's own, or one that a peer sends block by block.
 *
 * Loading always replaces the metadata, but restores the machine only if that is behind. Replay then passes over the
 * commands that the machine has. So a machine with storage of its own is neither restored nor replayed at a start, and only
 * a machine that has diverged or is in doubt goes back.
 */
import { type Divergence, type Done, type SnapshotInstaller, SnapshotRefusedError } from '@kvd/log-core';
import { asBuffer, BLOCK_HEADER_BYTES, damaged, decodeBlock, isDamage } from '@kvd/storage';
import type { DraftFile, ReadableFile } from '../ports.js';
import { Metadata } from '../metadata/metadata.js';
import type { ReplayBase } from '../metadata/replay-guard.js';
import {
  type BlockPosition,
  headIn,
  machineBytesIn,
  metadataIn,
  readBlocks,
  SnapshotVerifier,
  summaryOf,
} from './snapshot-file.js';
import type { SnapshotWriter } from './snapshot-writer.js';
import type { StateParts } from './state-parts.js';

export class SnapshotLoader {
  /** If the cleanup after an installation fails, the log tries another snapshot, which need not repair this again. */
  private repaired: Divergence | null = null;

  constructor(
    private readonly parts: StateParts,
    private readonly writer: Pick<SnapshotWriter, 'cancel'>,
    private readonly adopt: (metadata: Metadata, base: ReplayBase) => void,
  ) {}

  /**
   * Continues from the latest snapshot, or from the beginning if there is none or it is damaged. The machine is restored
   * if it is behind the snapshot's `required`, or with 'always' in any case.
   */
  async load(required: 'index' | 'changedIndex' | 'always' = 'index'): Promise<void> {
    const { ports, driver, snapshots } = this.parts;
    const isStart = required !== 'index';
    const name = await snapshots.findLatest();
    if (name === null) return this.adopt(new Metadata(), 'nothing');
    await using file = await ports.files.open(name);
    try {
      const { metadata, end } = await metadataIn(readBlocks(file));
      const { head } = metadata;
      driver.requireVersion(head.version);
      // A machine without a command may have another initial state than the cluster.
      const isBehind = required === 'always' || driver.index < Math.max(1, head[required]);
      const isRestored = isBehind || driver.isMigrationInDoubt(head);
      if (isRestored) await this.restore(file, end, metadata);
      const { outbox } = driver;
      if (metadata.unpublished.splice(0).length > 0 || metadata.publishedIndex > 0) {
        // At a start, that means that the journal has lost all records of the outbox.
        outbox.isIncomplete ||= isStart && !isRestored && !outbox.isUsed;
        outbox.isUsed = true;
      }
      this.adopt(metadata, 'snapshot');
      snapshots.onStored(name, { ...head }, file.size);
    } catch (error) {
      if (!isDamage(error)) throw error;
      snapshots.onDamaged(name, error);
      ports.trace.event('error', 'snapshot-read-failed', { error: `${name}: ${error.message}` });
      this.adopt(new Metadata(), 'damaged-snapshot');
    }
  }

  /** Gives the machine the bytes that begin at `from`. @throws MachineError, StoreError */
  async restore(file: ReadableFile, from: BlockPosition | undefined, metadata: Metadata): Promise<void> {
    const { driver, queue } = this.parts;
    const { index, version } = metadata.head;
    // The first pass only verifies, so that a damaged snapshot leaves the machine as it is.
    const hash = (await summaryOf(queue.untilCanceled(readBlocks(file, from)))).hash || null;
    const chunks = queue.untilCanceled(machineBytesIn(readBlocks(file, from)));
    await driver.restore({ chunks, hash, unpublished: metadata.unpublished.splice(0) }, { index, version });
  }

  createInstaller(): SnapshotInstaller {
    const { ports, guard, queue } = this.parts;
    const verifier = new SnapshotVerifier();
    let draft: DraftFile | undefined;
    let lastStep = Promise.resolve();
    const write = async (block: Uint8Array): Promise<void> => {
      if (block.length < BLOCK_HEADER_BYTES) throw damaged('a block is incomplete');
      const head = headIn(verifier.verify(decodeBlock(asBuffer(block), { damagedError: damaged })));
      if (head !== null && !guard.mayInstall(head))
        throw new SnapshotRefusedError(`the snapshot may be followed by commands of version ${head.version}`);
      draft ??= await ports.files.createDraft();
      await draft.append(block);
    };
    const finish = async (onStored: () => void, divergence: Divergence | null): Promise<void> => {
      if (draft === undefined || !verifier.isComplete) throw damaged('the snapshot is incomplete');
      const complete = draft;
      this.writer.cancel();
      // Only the restore waits for the machine, whose snapshot() may still be running.
      const storing = this.replaceUnusedMachine()
        .then(() => this.commit(complete, divergence === this.repaired ? null : divergence))
        .then(onStored);
      storing.catch(() => undefined);
      await queue.run(() => storing.then(() => this.install(divergence)));
    };
    const run = (step: Promise<void>, done: Done<void>): void => {
      lastStep = step.catch(() => undefined);
      queue.complete(step, done);
    };
    return {
      write: (block, done) => run(write(block), done),
      finish: (_slot, done, onStored = () => undefined, divergence = null) =>
        run(finish(onStored, divergence), done),
      abort: () => void lastStep.then(() => draft?.[Symbol.asyncDispose]()),
    };
  }

  /** A machine without a command may not have the cluster's initial state, so even a snapshot of index 0 replaces it. */
  private async replaceUnusedMachine(): Promise<void> {
    const { driver } = this.parts;
    if (driver.index === 0 || driver.isRestoring) await driver.discard();
  }

  /** After a divergence, the snapshot replaces the machine whatever its index. If the log differed too, it ends the command index. */
  private async commit(draft: DraftFile, divergence: Divergence | null): Promise<void> {
    const { driver, outcomes, commands, snapshots } = this.parts;
    // After a crash, the peer's metadata must not seem to confirm a machine that has diverged.
    if (divergence !== null) await Promise.all([driver.discard(), outcomes.discard(divergence.isLogIntact)]);
    await (divergence?.isLogIntact === false
      ? commands.clear()
      : commands.flushAll(this.parts.appliedThrough));
    await draft.commit(snapshots.nextName());
  }

  private async install(divergence: Divergence | null): Promise<void> {
    const { commands, snapshots } = this.parts;
    await this.load();
    if (snapshots.latest === null) throw damaged('the snapshot was damaged on this disk');
    this.repaired = divergence;
    await snapshots.removeOlder();
    await commands.tidy();
  }
}
