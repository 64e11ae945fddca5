/**
 * Damages the history, the snapshots and the indexes of all replicas at once, and checks what WAL.md promises for that: no
 * replica loses its vote, no slot is given up while a member has an intact copy, and in the end all chosen slots are history,
 * and no damage is left of which a member has a copy.
 */
import type { MemoryDisk } from '@kvd/data-directory';
import type { Identity, ReplicaId, Slot } from '@kvd/paxos';
import { type MemoryContent, readU53, U53_BYTES } from '@kvd/storage';
import type { DirectoryRecord, DirectoryRecords } from '../checkers/directory-record.js';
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
  /** What was chosen when the end of the run was first checked. */
  private finalSlot: Slot | null = null;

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

  /** With `sparesOneCopy`, every slot keeps an intact copy on some member. Otherwise only those do that a state still needs. */
  inject(sparesOneCopy: boolean): void {
    const hosts = this.members();
    const stored = new Map(hosts.map((host) => [host, this.slotsOf(host)]));
    // Without spared copies, only the snapshot of replica 1 is ever damaged.
    const isInSnapshot = (slot: Slot): boolean =>
      hosts.some(
        (host) =>
          !this.mayLoseSnapshot(host, sparesOneCopy) && slot <= (this.recordOf(host)?.stateThrough ?? 0),
      );
    const isSpared = (host: DiskOwner, slot: Slot): boolean =>
      (!sparesOneCopy && isInSnapshot(slot)) ||
      hosts.some((other) => other !== host && stored.get(other)?.isIntact(slot) === true);
    for (const host of hosts) {
      this.damageFiles(host, sparesOneCopy);
      // The disk does not show yet what the write in flight will point to.
      if (host.disk.writesInFlight > 0) continue;
      for (let attempt = 0; attempt < ATTEMPTS_PER_DISK; attempt += 1) {
        const before = stored.get(host);
        const damage = before && this.drawDamage(host.disk.memory, before);
        if (!damage) break;
        const trial = host.disk.memory.copy();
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

  /** Called when a replica gives up damaged slots. */
  onHistoryLost(host: DiskOwner, slot: Slot): void {
    const holder = this.isPlanned ? this.holderOf(slot) : undefined;
    if (holder !== undefined)
      throw safety(
        'L12',
        `replica ${host.id} has given up slot ${slot}, of which replica ${holder.id} has an intact copy`,
      );
  }

  /** A member that has an intact copy of the slot. */
  holderOf(slot: Slot): DiskOwner | undefined {
    return this.members().find((host) => this.slotsOf(host)?.isIntact(slot) === true);
  }

  /** Says which damage is left, or which slot is still a vote, or returns ''. */
  get whyNotRepaired(): string {
    if (!this.isPlanned) return '';
    const hosts = this.members();
    const stored = hosts.map((host) => this.slotsOf(host));
    for (const [at, slots] of stored.entries()) {
      const slot = slots?.damaged.find((each) => stored.some((other) => other?.isIntact(each)));
      if (slot !== undefined) return `slot ${slot} of replica ${hosts[at]?.id} is still damaged`;
    }
    return '';
  }

  /** Says which replica could still lose its vote to damage of a slot that all have long had, or returns ''. */
  get whyNotHistory(): string {
    if (!this.isPlanned) return '';
    const hosts = this.members();
    const slot = (this.finalSlot ??= Math.min(
      ...hosts.map((host) => this.recordOf(host)?.chosenThrough ?? 0),
    ));
    const host = hosts.find((each) => (this.slotsOf(each)?.head.historyThrough ?? 0) < slot);
    return host === undefined ? '' : `replica ${host.id} still counts slot ${slot} as a vote`;
  }

  private recordOf({ identity }: DiskOwner): DirectoryRecord | null {
    return identity && this.directories.recordOf(identity);
  }

  private slotsOf(host: DiskOwner, memory = host.disk.memory.copy()): StoredSlots | null {
    const record = this.recordOf(host);
    return record && storedSlotsOf(memory, record.deletedThrough);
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

  /** All may lose theirs at once if every slot has a copy, and no log has a gap that a replay would have to cross. */
  private mayLoseSnapshot(host: DiskOwner, sparesOneCopy: boolean): boolean {
    const isLogComplete = (each: DiskOwner): boolean => this.recordOf(each)?.truncatedThrough === 0;
    return sparesOneCopy ? this.members().every(isLogComplete) : host.id === 1 && this.plan.replicas >= 3;
  }

  /**
   * Damages files of an application: its snapshot, and one copy or both of a file of its command index. Both are damaged only
   * if the index can be rebuilt from the log.
   */
  private damageFiles(host: DiskOwner, sparesOneCopy: boolean): void {
    const { random } = this;
    const { state } = host.disk.memory;
    const names = (state?.keys() ?? []).map((key) => key.toString('latin1'));
    const pick = (prefix: string): string[] => {
      const found = names.filter((name) => name.startsWith(prefix));
      return found.length === 0 ? [] : [random.pick(found)];
    };
    const mayLoseSnapshot = this.mayLoseSnapshot(host, sparesOneCopy);
    const copies = pick(host.id % 2 === 0 ? 'commands-' : 'mirror-');
    const losesBoth = sparesOneCopy && mayLoseSnapshot && random.chance(0.3);
    for (const name of [
      ...copies,
      ...(losesBoth
        ? copies.map((copy) => (copy.startsWith('mirror-') ? copy.slice(7) : `mirror-${copy}`))
        : []),
      ...(mayLoseSnapshot && random.chance(0.4) ? pick('snapshot-') : []),
    ]) {
      state?.corrupt(Buffer.from(name, 'latin1'), random.integer(0, 4096));
      host.disk.isTampered = true;
      this.trace(host, `a flipped bit damages the file ${name}`);
    }
  }
}

const segmentOf = (key: Buffer): number => readU53(key, 0);
const offsetOf = (key: Buffer): number => readU53(key, U53_BYTES);
