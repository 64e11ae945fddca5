/**
 * Damages the history of all replicas at once, and checks what WAL.md promises for that: no replica loses its vote, no slot
 * is given up while a member has an intact copy, and in the end no damage is left.
 */
import type { MemoryDisk } from '@kvd/data-directory';
import type { Identity, ReplicaId, Slot } from '@kvd/paxos';
import { type MemoryContent, readU53, U53_BYTES } from '@kvd/storage';
import type { DirectoryRecords } from '../checkers/directory-record.js';
import { type StoredSlots, storedSlotsOf } from '../checkers/stored-slots.js';
import { safety } from '../checkers/violation.js';
import type { VirtualDisk } from '../host/disk.js';
import type { Plan } from '../plan/plan.js';
import { Random } from '../run/random.js';

const ATTEMPTS_PER_DISK = 4;
const SECTOR_BYTES = 512;
const KINDS = [
  'flipped bit',
  'flipped bit',
  'zeroed sector',
  'unreadable sector',
  'shortened file',
  'missing file',
] as const;

interface DiskOwner {
  readonly id: ReplicaId;
  readonly identity: Identity | null;
  readonly disk: VirtualDisk;
}

export class BitRot {
  private readonly random: Random;

  constructor(
    private readonly plan: Plan,
    private readonly directories: DirectoryRecords,
    private readonly members: () => readonly DiskOwner[],
    private readonly trace: (host: DiskOwner, what: string) => void,
  ) {
    this.random = new Random(plan.seed, 'bit rot');
  }

  /** True if this is the only damage that the run's disks suffer. */
  get isPlanned(): boolean {
    return this.plan.faults.some(({ kind }) => kind === 'bit-rot');
  }

  /** With `sparesOneCopy`, every slot keeps an intact copy on some member. */
  inject(sparesOneCopy: boolean): void {
    const hosts = this.members();
    const stored = new Map(hosts.map((host) => [host, this.slotsOf(host)]));
    const isSpared = (host: DiskOwner, slot: Slot): boolean =>
      !sparesOneCopy || hosts.some((other) => other !== host && stored.get(other)?.isIntact(slot) === true);
    for (const host of hosts) {
      this.damageFile(host);
      // The disk does not show yet what the write in flight will point to.
      if (host.disk.writesInFlight > 0) continue;
      for (let attempt = 0; attempt < ATTEMPTS_PER_DISK; attempt += 1) {
        const before = stored.get(host);
        const damage = before && this.drawDamage(host.disk.memory, before);
        if (!damage) break;
        const trial = host.disk.copy();
        damage.apply(trial.wal as MemoryContent);
        const after = this.slotsOf(host, trial) as StoredSlots;
        const slots = after.damaged.filter((slot) => !before.damaged.includes(slot));
        if (!slots.every((slot) => slot <= after.head.historyThrough && isSpared(host, slot))) continue;
        damage.apply(host.disk.memory.wal as MemoryContent);
        host.disk.isTampered = true;
        stored.set(host, after);
        this.trace(host, `${damage.what} damages the slots [${slots.join(', ')}]`);
      }
    }
  }

  onHistoryLost(host: DiskOwner, slot: Slot): void {
    const holder = this.members().find(
      (other) => other !== host && this.slotsOf(other)?.isIntact(slot) === true,
    );
    if (holder !== undefined && this.isPlanned)
      throw safety(
        'L12',
        `replica ${host.id} has given up slot ${slot}, of which replica ${holder.id} has an intact copy`,
      );
  }

  /** Says which damage is left, or returns ''. */
  get whyNotRepaired(): string {
    if (!this.isPlanned) return '';
    for (const host of this.members()) {
      const [slot] = this.slotsOf(host)?.damaged ?? [];
      if (slot !== undefined) return `slot ${slot} of replica ${host.id} is still damaged`;
    }
    return '';
  }

  private slotsOf({ disk, identity }: DiskOwner, memory = disk.copy()): StoredSlots | null {
    return identity && storedSlotsOf(memory, this.directories.recordOf(identity).truncatedThrough);
  }

  /** Draws damage to bytes that no replay reads. */
  private drawDamage(
    { wal }: MemoryDisk,
    { head }: StoredSlots,
  ): { readonly what: string; apply(wal: MemoryContent): void } | null {
    const { random } = this;
    const checkpoint = head.wal;
    if (wal === undefined || checkpoint === null) return null;
    const isOpen = (segment: number): boolean =>
      segment >= checkpoint.segment && checkpoint.segments.some((each) => each.segment === segment);
    const sectors = wal
      .keys()
      .filter(
        (key) =>
          !isOpen(segmentOf(key)) ||
          (segmentOf(key) === checkpoint.segment && offsetOf(key) + SECTOR_BYTES <= checkpoint.offset),
      );
    if (sectors.length === 0) return null;
    const key = random.pick(sectors);
    const segment = segmentOf(key);
    const kind = random.pick(isOpen(segment) ? KINDS.filter((each) => !each.endsWith('file')) : KINDS);
    const byte = random.integer(0, SECTOR_BYTES - 1);
    const apply = (content: MemoryContent): void => {
      if (kind === 'flipped bit') content.corrupt(key, byte);
      else if (kind === 'zeroed sector') content.apply([{ key, value: Buffer.alloc(SECTOR_BYTES) }]);
      else if (kind === 'unreadable sector') content.apply([{ key, value: Buffer.of() }]);
      else
        for (const each of content.keys())
          if (segmentOf(each) === segment && (kind === 'missing file' || offsetOf(each) >= offsetOf(key)))
            content.drop(each);
    };
    return { what: `a ${kind} at offset ${offsetOf(key)} of segment ${segment}`, apply };
  }

  /** Damages one copy of a file of an application's command index, or the snapshot of one particular replica. */
  private damageFile(host: DiskOwner): void {
    const { state } = host.disk.memory;
    const mayLoseSnapshot = host.id === 1 && this.plan.replicas >= 3;
    const keys = (state?.keys() ?? []).filter(
      (key) =>
        key.toString('latin1').startsWith(host.id % 2 === 0 ? 'commands-' : 'mirror-') ||
        (mayLoseSnapshot && key.toString('latin1').startsWith('snapshot-')),
    );
    if (keys.length === 0) return;
    const key = this.random.pick(keys);
    state?.corrupt(key, this.random.integer(0, 4096));
    host.disk.isTampered = true;
    this.trace(host, `a flipped bit damages the file ${key.toString('latin1')}`);
  }
}

const segmentOf = (key: Buffer): number => readU53(key, 0);
const offsetOf = (key: Buffer): number => readU53(key, U53_BYTES);
