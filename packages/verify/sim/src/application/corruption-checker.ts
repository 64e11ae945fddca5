/**
 * Knows which machines have the state that a fault has corrupted, and checks the promise of S12: a right state is never
 * replaced by a wrong one, a wrong one that has been noticed is not served again, and replicas go on differing only if no
 * majority of the voters can decide.
 */
import { majorityOf, type Member } from '@kvd/paxos';
import { safety } from '../checkers/violation.js';
import type { LogCluster } from '../run/cluster.js';
import type { ApplicationHost } from './application-host.js';
import type { Reference } from './reference.js';

export class CorruptionChecker {
  /** For each machine that was ever corrupt, whether it was when it last ran. */
  private readonly isCorruptByHost = new Map<ApplicationHost, boolean>();
  /** True once every voter has had the corrupt state. Nothing then shows that it is wrong. */
  private isEstablished = false;
  /** The corrupt machines whose replicas have learned that states differ. */
  private readonly noticed = new Set<ApplicationHost>();

  constructor(
    private readonly world: LogCluster<ApplicationHost>,
    private readonly reference: Reference,
  ) {}

  /** Called after each event. */
  observe(): void {
    const { isCorruptByHost } = this;
    for (const host of this.world.hosts)
      if (host.isUp && (host.machine?.isCorrupt === true || isCorruptByHost.has(host)))
        isCorruptByHost.set(host, host.machine?.isCorrupt === true);
    if (isCorruptByHost.size === 0) return;
    const corrupted = new Set([...isCorruptByHost.keys()].map(({ id }) => id));
    this.isEstablished ||= this.voters.every(({ replicaId }) => corrupted.has(replicaId));
  }

  /** Called after each event, in runs in which no disk loses what it has synced. */
  checkContest(): void {
    const { noticed, world } = this;
    const corrupt = world.hosts.filter((host) => this.isCorrupt(host));
    for (const host of noticed) if (!corrupt.includes(host)) noticed.delete(host);
    if (corrupt.length === 0 || this.isEstablished) return;
    const hasMajority = corrupt.filter((host) => !isCopy(host)).length >= majorityOf(this.voters.length);
    for (const host of corrupt) {
      const internals = host.replica?.log.internals;
      if (internals === undefined) continue;
      if (internals.stateManager.trust.isDisputed) noticed.add(host);
      else if (noticed.has(host) && internals.serving.isConfirmed && !hasMajority)
        throw safety('S12', `${host.name} serves its corrupt state again, although no majority has it`);
    }
  }

  isCorrupt(host: ApplicationHost): boolean {
    return this.isCorruptByHost.get(host) === true;
  }

  onOverruled(host: ApplicationHost): void {
    if (host.machine?.isCorrupt === false && this.isCorruptByHost.size > 0 && !this.isEstablished)
      throw safety(
        'S12',
        `${host.name} has the right state, and is overruled by a corrupt one and its copies`,
      );
  }

  /** True if the voters differ, or did until one lost its disk, and neither state has a majority without copies. */
  get lacksMajority(): boolean {
    const { voters } = this;
    const hosts = this.world.hosts.filter(({ identity }) =>
      voters.some(({ incarnation }) => incarnation === identity?.incarnation),
    );
    const corrupt = hosts.filter((host) => this.isCorrupt(host));
    const right = hosts.filter((host) => !this.isCorrupt(host));
    const differs =
      (corrupt.length > 0 && right.length > 0) ||
      (this.isCorruptByHost.size > 0 && hosts.length < voters.length);
    return (
      differs &&
      [corrupt, right].every(
        (side) =>
          side.filter((host) => !isCopy(host) && !this.needsCopy(host)).length < majorityOf(voters.length),
      )
    );
  }

  /**
   * True if a replica with a new disk lacks commands that are older than its program. It may not replay those, so its state can
   * only become a copy.
   */
  private needsCopy({ identity, machine }: ApplicationHost): boolean {
    if (machine === null) return false;
    const initialMembers = this.world.protocol.chain.initial?.members ?? [];
    if (initialMembers.some(({ incarnation }) => incarnation === identity?.incarnation)) return false;
    const nextVersion = this.reference.versionAt(machine.checked.index + 1);
    return nextVersion > 0 && nextVersion < machine.version;
  }

  private get voters(): readonly Member[] {
    const { chain } = this.world.protocol;
    return (chain.governing(chain.chosenThrough + 1)?.members ?? []).filter(({ role }) => role === 'voter');
  }
}

/** The end of a run checks that no replica remains a copy without reason. */
export function isCopy({ disk }: ApplicationHost): boolean {
  return disk.memory.texts.has('state-copied');
}
