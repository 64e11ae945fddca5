/**
 * Finds the files of an archive that are damaged or missing, and has their slots fetched again (ARCHIVE.md, "Healing").
 * A *hole* is a range of slots after the oldest base backup that no intact segment has. If one remains after the newest base
 * backup, the archiver takes another. Its methods run one at a time, and never during a purge.
 *
 * Rule: a damaged file is deleted only when intact files restore all of its points, or when it expires.
 * Why: a replay can use a segment up to its damage, and a file that is unreadable now may be readable again.
 *
 * Rule: no slot is fetched again that a purge has covered.
 * Why: a lagging replica could bring back erased values.
 */
import type { Slot } from '@kvd/paxos';
import { fsErrorReason } from '@kvd/protocol';
import {
  ArchiveDirectory,
  IDENTITY_FILE,
  type NamedIdentity,
  segmentName,
} from '../files/archive-directory.js';
import {
  readDamageRecord,
  type RecordedFile,
  stillPresent,
  writeDamageRecord,
} from '../files/damage-record.js';
import type { ArchiveReport } from '../files/read-archive.js';
import { holesIn, type SlotRange } from '../files/recovery-windows.js';
import { damageOf, type FileCheck, fileChecksOf } from '../files/verify-archive.js';
import type { ArchivedService, ReportArchiveEvent } from './ports.js';

/** What one call of scrub() reads: about 1 MiB/s, or more if a pass would then take over a week. */
const SCRUB_BYTES_MIN = 64 * 1024 * 1024;
const SCRUBS_PER_PASS_MAX = 7 * 24 * 60;

export interface HealerPorts {
  readonly service: ArchivedService;
  readonly identity: NamedIdentity;
  readonly report: ReportArchiveEvent;
  /** Returns the signal that aborts the reading of files. */
  readonly signal: () => AbortSignal;
  /** Writes these slots to the archive. Returns false if no replica has them. */
  refetch(range: SlotRange): Promise<boolean>;
}

export class Healer {
  /** How many files and holes this process has found damaged or missing. */
  findings = 0;
  #damaged: RecordedFile[] = [];
  /** The first slots of the holes that have been counted, here or as gaps. */
  #holes = new Set<Slot>();
  /** The missing files that have been counted. tidy() stops expecting them. */
  #missing = new Set<string>();
  /** The files that the scrubber's current pass has yet to read. */
  #unscrubbed: FileCheck[] = [];
  /** Negative after a file that was larger than the allowance. */
  #scrubCreditBytes = 0;

  constructor(
    private readonly directory: ArchiveDirectory,
    private readonly ports: HealerPorts,
  ) {}

  async open(): Promise<void> {
    const { files, holes } = await readDamageRecord(this.directory);
    this.#damaged = [...files];
    this.#holes = new Set(holes);
    // A full disk must not keep the archiver from starting, since only its retention makes room.
    await this.expectPresentFiles().catch(() => undefined);
  }

  /** Describes the archive without its damaged files. */
  async read(): Promise<ArchiveReport> {
    this.#damaged = await stillPresent(this.directory, this.#damaged);
    return this.ports.service.read(this.directory, this.#damaged);
  }

  /** Records the files that must exist from now on. The loss of an original segment shows as a hole instead. */
  async expectPresentFiles(): Promise<void> {
    const { directory } = this;
    const isOriginalSegment = (name: string): boolean => name.endsWith('.part');
    await directory.expectFiles((await directory.dataFiles()).filter((name) => !isOriginalSegment(name)));
  }

  /** The replicas have truncated this slot before it was archived, so its hole is no damage. */
  expectHole(first: Slot): void {
    this.#holes.add(first);
  }

  /** Writes the files without data again, if they are damaged or missing. */
  async repairMetadata(): Promise<void> {
    const { identity, service } = this.ports;
    await this.directory.create();
    const stored = await this.directory.identity().catch(() => null);
    if (
      stored?.clusterId !== identity.clusterId ||
      stored.service !== identity.service ||
      stored.name !== identity.name
    ) {
      await this.directory.initialize(identity, identity.name);
      await this.#onRebuilt(IDENTITY_FILE);
    }
    for (const name of (await service.purges?.repair()) ?? []) await this.#onRebuilt(name);
  }

  /** Reads the next files to their ends. Called once a minute. */
  async scrub(): Promise<void> {
    const allowance = Math.max(SCRUB_BYTES_MIN, (await this.read()).bytes / SCRUBS_PER_PASS_MAX);
    this.#scrubCreditBytes = Math.min(0, this.#scrubCreditBytes) + allowance;
    if (this.#unscrubbed.length === 0) this.#unscrubbed = await this.#checks();
    while (this.#scrubCreditBytes > 0) {
      const check = this.#unscrubbed.shift();
      if (check === undefined) return;
      this.#scrubCreditBytes -= await this.directory.size(check.name).catch(() => 0);
      await this.#verify(check);
    }
  }

  /** Reads one file to its end. */
  async isIntact(name: string): Promise<boolean> {
    const check = (await this.#checks()).find((each) => each.name === name);
    return check !== undefined && this.#verify(check);
  }

  /**
   * Counts and reports what is newly damaged or missing.
   * @param throughSlot the last slot that has been archived
   */
  async inspect(throughSlot: Slot): Promise<ArchiveReport> {
    const { directory } = this;
    for (const { name } of (await this.read()).damagedFiles)
      if (!this.#isKnown(name)) await this.isIntact(name);
    const missing = await directory.missingFiles();
    for (const name of missing.filter((each) => !this.#missing.has(each)))
      await this.onMissing({ name }, `${name} is missing`);
    this.#missing = new Set(missing);
    const report = await this.read();
    const { segments } = await directory.list();
    const holes = this.#holesIn(report, throughSlot);
    for (const hole of holes) {
      const { first, last } = hole;
      const isOfDamagedFiles = holesIn(hole, segments).length === 0;
      if (!this.#holes.has(first) && !isOfDamagedFiles)
        await this.onMissing({ slot: first - 1, last }, `the slots ${first} to ${last} are missing`);
    }
    const pending = [...this.#holes].filter((first) => first > throughSlot);
    this.#holes = new Set([...holes.map(({ first }) => first), ...pending]);
    return report;
  }

  /** Fills the holes that a replica can fill. Returns what the archive then has. */
  async heal(throughSlot: Slot): Promise<ArchiveReport> {
    const { report, signal } = this.ports;
    for (const hole of this.#holesIn(await this.inspect(throughSlot), throughSlot)) {
      const { first, last } = hole;
      try {
        if (!(await this.#hasDanglingLink(hole)) && (await this.ports.refetch(hole)))
          await report('repaired', { first, last }, `fetched the slots ${first} to ${last} again`);
      } catch (error) {
        signal().throwIfAborted();
        const reason = fsErrorReason(error);
        await report('trouble', { reason }, `cannot fetch the slots ${first} to ${last} again: ${reason}`);
      }
    }
    return this.read();
  }

  /** Deletes the damaged files that nothing needs any more, and records the others, and the files that must exist. */
  async tidy(): Promise<void> {
    const { directory } = this;
    const { logWindows } = await this.read();
    const { bases, segments } = await directory.list();
    const intactSegments = logWindows.flatMap((window) => window.segments);
    const isBridged = (slot: Slot): boolean =>
      logWindows.some(
        (window) =>
          window.bases.some((each) => each.slot < slot) && window.bases.some((each) => each.slot > slot),
      );
    const firstNeededSlot = (bases[0]?.slot ?? 0) + 1;
    const isCovered = ({ first, last }: SlotRange): boolean =>
      holesIn({ first: Math.max(first, firstNeededSlot), last }, intactSegments).length === 0;
    const superseded = [
      ...bases.filter(({ name, slot }) => this.#isKnown(name) && isBridged(slot)),
      ...segments.filter((segment) => this.#isKnown(segment.name) && isCovered(segment)),
    ];
    for (const { name } of superseded) {
      if (await directory.isDanglingLink(name)) continue;
      await directory.remove([name]);
    }
    await directory.forgetFiles([...this.#missing]);
    await this.expectPresentFiles();
    const record = { files: await stillPresent(directory, this.#damaged), holes: [...this.#holes] };
    // A program that copies the archive fails on a file that changes.
    if (JSON.stringify(record) !== JSON.stringify(await readDamageRecord(directory)) || superseded.length > 0)
      await writeDamageRecord(directory, record);
  }

  onMissing(fields: Readonly<Record<string, unknown>>, message: string): Promise<void> {
    this.findings += 1;
    return this.ports.report('missing', fields, `MISSING: ${message}`);
  }

  #onRebuilt(name: string): Promise<void> {
    this.findings += 1;
    return this.ports.report('repaired', { name }, `${name} was damaged or missing, and has been rebuilt`);
  }

  #checks(): Promise<FileCheck[]> {
    const { service, identity, signal } = this.ports;
    return fileChecksOf(new ArchiveDirectory(this.directory.path, signal()), service, identity.clusterId);
  }

  #isKnown(name: string): boolean {
    return this.#damaged.some((each) => each.name === name);
  }

  async #verify(check: FileCheck): Promise<boolean> {
    const { name } = check;
    const modifiedMs = await this.directory.modifiedMs(name);
    if (modifiedMs === null) return false;
    const reason = (await damageOf(check))?.replace(`${name}: `, '');
    this.ports.signal().throwIfAborted();
    const wasKnown = this.#isKnown(name);
    this.#damaged = this.#damaged.filter((each) => each.name !== name);
    if (reason === undefined) return true;
    this.#damaged.push({ name, reason, modifiedMs });
    if (!wasKnown) {
      this.findings += 1;
      await this.ports.report('damaged', { name, reason }, `DAMAGED: ${name}: ${reason}`);
    }
    return false;
  }

  /** A hole ends at a base backup, because a replica may have only the slots after it. */
  #holesIn(report: ArchiveReport, throughSlot: Slot): SlotRange[] {
    const purgedThroughSlot = this.ports.service.purges?.purgedThroughSlot ?? 0;
    const slots = report.logWindows.flatMap(({ bases }) => bases.map(({ slot }) => slot));
    const originals = report.segments.filter(({ name, first, last }) => name === segmentName(first, last));
    return slots.flatMap((slot, i) => {
      const last = Math.min(slots[i + 1] ?? throughSlot, throughSlot);
      return holesIn({ first: Math.max(slot, purgedThroughSlot) + 1, last }, originals);
    });
  }

  async #hasDanglingLink(hole: SlotRange): Promise<boolean> {
    for (const { name, first, last } of (await this.directory.list()).segments)
      if (first <= hole.last && last >= hole.first && (await this.directory.isDanglingLink(name)))
        return true;
    return false;
  }
}
