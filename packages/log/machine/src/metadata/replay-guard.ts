/**
 * Keeps a replica from applying commands of a version whose rules its program may have dropped.
 *
 * Rule: commands of an older version than the program's are applied only on top of a *safe base*:
 *   1. a snapshot that the replica has stored as a member or with this program;
 *   2. the empty state, on an initial member that has never stored a snapshot; or
 *   3. a peer's snapshot that follows a safe base, or covers a read index which this process has obtained.
 * Why safe: a version ends only when every member has a snapshot of all its commands (version-manager.ts). So the commands
 *   that follow 1 and 2 are of the version in effect, whose rules the program still has. Those that follow a read index
 *   were chosen after this program had started, when their version had not ended.
 *
 * Exception: a member also continues from a snapshot that it stored before its admission, if `oldestVersion` covers that.
 * Why safe: the program declares the rules of every command that can follow. The rule is stricter only so that no replica
 *   is admitted while it depends on old rules, and this one has been admitted already.
 * Why needed: the cluster counts on a member's disk from its admission on, so no peer may have a state any more.
 */
import { type ConfigurationAt, type Identity, memberOf, type Slot, type Value } from '@kvd/paxos';
import type { MachineDriver } from '../driver/machine-driver.js';
import type { Head } from './metadata.js';

export type ReplayBase = 'snapshot' | 'nothing' | 'damaged-snapshot' | 'snapshot-before-joining';

export class ReplayGuard {
  base: ReplayBase = 'nothing';
  /** Is obtained only once a snapshot depends on it. */
  readIndex: Slot | 'unneeded' | 'wanted' | 'requested' = 'unneeded';
  /** Is known once the first slot has been applied. */
  isInitialMember = false;
  /** True if the log, which may be ahead of the state, lists this replica. */
  private isMember = false;

  constructor(
    private readonly identity: Identity,
    private readonly program: Pick<MachineDriver, 'version' | 'oldestVersion'>,
  ) {}

  get isBaseSafe(): boolean {
    return this.base === 'snapshot' || (this.base === 'nothing' && this.isInitialMember);
  }

  /** True while another snapshot would only be refused again. */
  get awaitsReadIndex(): boolean {
    return this.readIndex === 'wanted' || this.readIndex === 'requested';
  }

  onApplying(slot: Slot, value: Value): void {
    if (slot === 1 && value.type === 'configuration')
      this.isInitialMember = memberOf(value.configuration, this.identity) !== undefined;
  }

  /** Called with the log's latest members. */
  onMembers(members: readonly Identity[]): void {
    const { replicaId, incarnation } = this.identity;
    this.isMember = members.some((each) => each.replicaId === replicaId && each.incarnation === incarnation);
  }

  mayApply(version: number): boolean {
    if (this.isBaseSafe || version === 0 || version >= this.program.version) return true;
    return this.base === 'snapshot-before-joining' && this.isMember && version >= this.program.oldestVersion;
  }

  /** Judges a peer's snapshot by its head alone. The peer may be a removed member, or an old copy of one. */
  mayInstall({ version, slot }: Head): boolean {
    if (this.isBaseSafe || version >= this.program.version) return true;
    if (this.readIndex === 'unneeded') this.readIndex = 'wanted';
    return typeof this.readIndex === 'number' && slot >= this.readIndex;
  }

  isMemberIn(configurations: readonly ConfigurationAt[]): boolean {
    const latest = configurations.at(-1);
    return latest !== undefined && memberOf(latest.configuration, this.identity) !== undefined;
  }

  /** A removed member's base is not safe, but it learns that only from its removal. Its state must go no further. */
  wasRemoved(stored: Head | undefined, current: Head): boolean {
    const wasMember = stored === undefined ? this.isInitialMember : this.isMemberIn(stored.configurations);
    return wasMember && !this.isMemberIn(current.configurations);
  }
}
