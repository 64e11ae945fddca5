/**
 * Makes a new version of apply() take effect. Every replica reports its version to the others. When all have a newer
 * one, the leader holds commands back, and proposes `prepare-version`, at which every replica takes a snapshot. When
 * all have stored theirs, it proposes `begin-version`.
 *
 * Rule: `begin-version` has an effect only if no command was applied since its `prepare-version`.
 * Why it matters: once a version is in effect, every member has a snapshot of all commands of earlier versions. So a
 *   program without the old rules never replays one of them, whenever the members have crashed.
 *
 * Rule: a version waits until all members' programs would run the same migrations for it.
 * Why: the leader's are recorded, and every member with others would stop, even if the leader's program is the wrong one.
 *
 * Commands are held back from when every member is reporting and able to take its snapshot. A member that then falls
 * silent may be dead, or may be blocked by that snapshot. The leader waits for it for a while, and twice as long in each
 * further attempt, up to 80 seconds. A member that keeps reporting may take as long as it needs.
 */
import type { LogHandle } from '@kvd/log-core';
import type { Identity, Incarnation, Member, Slot } from '@kvd/paxos';
import { supports } from '@kvd/protocol';
import { isCaughtUp, proposeHere } from './requests.js';
import type { MachineState } from './state/machine-state.js';
import type { Entry, Message, VersionChange, VersionReport } from './wire.js';

/** A report counts for this many election timeouts. */
const REPORT_ELECTIONS = 2;
/** How long the first attempt waits for a silent member. It is less than the default timeout of a command. */
const PATIENCE_MS = 2_500;
const PATIENCE_MS_MAX = 80_000;

export class VersionManager {
  private readonly reports = new Map<Incarnation, VersionReport & { readonly untilTick: number }>();
  /** True while the leader waits for the members' snapshots. */
  private isUpgrading = false;
  private hasChecked = false;
  private isProposing = false;
  private ticks = 0;
  /** The last tick on which every member was able to take its snapshot, or this replica did not lead. */
  private ableAtTick = 0;
  /** Every replica counts the attempts, because a slow snapshot also makes the leader change. */
  private attempt = { preparedSlot: 0 as Slot, patienceMs: PATIENCE_MS / 2 };

  constructor(
    private readonly log: LogHandle,
    private readonly state: Pick<
      MachineState,
      'driver' | 'durableThrough' | 'metadata' | 'schedule' | 'version'
    >,
  ) {}

  /** True while the leader must not propose commands. */
  get holdsCommands(): boolean {
    const { version, driver } = this.state;
    if (version === 0) return true;
    // As after the restore of an old backup. With other members, this replica stops instead, and one of them leads.
    const isOnlyMember = this.log.cluster.members.length === 1;
    if (isOnlyMember && version < driver.oldestVersion) return true;
    // A new leader first checks for an upgrade, so that the only member's commands get its version at once.
    return version < driver.version && (this.isUpgrading || !this.hasChecked);
  }

  /** The newest version that a connected member's program has. One that has nothing newer reports nothing. */
  newestOf({ incarnation, role }: Pick<Member, 'incarnation' | 'role'>): number | null {
    if (role === 'witness') return null;
    if (incarnation === this.log.identity.incarnation) return this.state.driver.version;
    return this.reports.get(incarnation)?.version ?? this.state.version;
  }

  /** Which members a new version waits for, or '' if no program has one. */
  get pendingUpgrade(): string {
    const { version: current, metadata } = this.state;
    const members = this.dataMembers.map((member) => ({
      ...member,
      report: this.reports.get(member.incarnation),
    }));
    const version = Math.max(...members.map(({ report }) => report?.version ?? 0));
    if (current === 0 || version <= current) return '';
    const { preparedVersion, preparedSlot } = metadata.head;
    const waits = members.flatMap(({ replicaId, report }) => {
      const who = `replica ${replicaId}`;
      if (report === undefined) {
        const isConnected =
          replicaId === this.log.identity.replicaId || this.log.peers.versionOf(replicaId) !== null;
        return `${who}, which ${isConnected ? 'has not reported that version' : 'is not connected'}`;
      }
      if (!report.canSnapshot) return `${who}, which has not caught up or cannot write a snapshot`;
      return preparedVersion > current && report.snapshotSlot < preparedSlot ? `the snapshot of ${who}` : [];
    });
    const reports = members.flatMap(({ report }) => report ?? []);
    if (waits.length === 0 && differInMigrations(reports)) {
      const tables = members.map(
        ({ replicaId, report }) => `replica ${replicaId} has [${report?.migrations?.join(', ')}]`,
      );
      return `version ${version} waits for programs with the same migrations: ${tables.join(', ')}`;
    }
    if (waits.length === 0) return `version ${version} is about to take effect`;
    return `${this.isUpgrading ? 'commands wait, because ' : ''}version ${version} waits for ${waits.join(', and for ')}`;
  }

  private get dataMembers(): readonly Member[] {
    return this.log.cluster.members.filter(
      ({ role, promoteTo }) => role !== 'witness' && promoteTo !== 'witness',
    );
  }

  onReport({ incarnation }: Identity, report: VersionReport): void {
    const { toTicks, options } = this.log;
    this.reports.set(incarnation, {
      ...report,
      untilTick: this.ticks + toTicks(REPORT_ELECTIONS * options.electionTimeoutMs),
    });
  }

  tick(): void {
    this.ticks += 1;
    const { log, state } = this;
    const { leadership } = log;
    this.isUpgrading = false;
    this.hasChecked = leadership.isEstablished && log.trust.isConfirmed;
    if (!leadership.isEstablished) this.ableAtTick = this.ticks;
    const { preparedVersion, preparedSlot } = state.metadata.head;
    if (preparedVersion > state.version && preparedSlot !== this.attempt.preparedSlot)
      this.attempt = { preparedSlot, patienceMs: Math.min(PATIENCE_MS_MAX, 2 * this.attempt.patienceMs) };
    for (const [incarnation, { untilTick }] of this.reports)
      if (untilTick < this.ticks) this.reports.delete(incarnation);
    // A replica that has nothing newer stays silent, which prevents an upgrade.
    if (state.driver.version <= state.version || leadership.leader === 0) return;
    const report = {
      version: state.driver.version,
      snapshotSlot: state.durableThrough,
      canSnapshot: isCaughtUp(log) && !state.schedule.hasFailed,
      migrations: this.migrationsTo(state.driver.version),
    };
    const type = supports(log.cluster.version, 'listed-migrations') ? 'program-report' : 'version-report';
    // Only the leader acts on reports. The others need them for their status, once there is a version to replace.
    for (const {
      identity: { replicaId },
    } of log.peers.all)
      if (replicaId === leadership.leader || state.version > 0)
        log.peers.send<Message>(replicaId, { type, ...report });
    this.onReport(log.identity, report);
    if (leadership.isEstablished) this.lead();
  }

  private lead(): void {
    const { peers, identity, leadership, toTicks } = this.log;
    const { head } = this.state.metadata;
    // The first version does not wait for a member that is down. Later ones wait for all members, but not for a replica
    // that has yet to be added, which knows no leader to report to.
    const connected = peers.all
      .map((peer) => peer.identity)
      .filter((peer) => peers.reportOf(peer)?.witness !== true);
    const replicas =
      head.version === 0
        ? [identity, ...connected.filter((peer) => leadership.isNew || this.reports.has(peer.incarnation))]
        : this.dataMembers;
    const reports = replicas.flatMap(({ incarnation }) => this.reports.get(incarnation) ?? []);
    const version = Math.min(...reports.map((report) => report.version));
    const isPrepared = head.preparedVersion > head.version;
    this.isUpgrading = isPrepared && this.ticks - this.ableAtTick < toTicks(this.attempt.patienceMs);
    if (reports.length < replicas.length || version <= head.version) return;
    const { preparedSlot } = head;
    if (head.version === 0) return this.propose(this.changeTo(version));
    if (!reports.every(({ canSnapshot }) => canSnapshot) || differInMigrations(reports)) return;
    this.isUpgrading = true;
    this.ableAtTick = this.ticks;
    if (head.preparedVersion !== version) this.propose({ type: 'prepare-version', version });
    else if (reports.every(({ snapshotSlot }) => snapshotSlot >= preparedSlot))
      this.propose(this.changeTo(version));
  }

  /** The entry records the migrations, because a later program may have dropped one, and would replay on the old shape. */
  private changeTo(version: number): VersionChange {
    const { version: current, preparedSlot } = this.state.metadata.head;
    const migrations = this.migrationsTo(version);
    if (supports(this.log.cluster.version, 'listed-migrations'))
      return { type: 'begin-version', version, preparedSlot, migrations };
    const isMigration = current > 0 && migrations.length > 0;
    return { type: isMigration ? 'migrate-to-version' : 'set-version', version, preparedSlot };
  }

  private migrationsTo(version: number): number[] {
    return this.state.driver.migrations.between(this.state.version, version).map((each) => each.version);
  }

  private propose(entry: Entry): void {
    if (this.isProposing) return;
    this.isProposing = true;
    proposeHere(this.log, entry, () => {
      this.isProposing = false;
    });
  }
}

/** Compares the migrations up to the newest version that all have. */
function differInMigrations(reports: readonly VersionReport[]): boolean {
  const version = Math.min(...reports.map((report) => report.version));
  const tables = reports.flatMap(
    ({ migrations }) => migrations?.filter((each) => each <= version).join() ?? [],
  );
  return new Set(tables).size > 1;
}
