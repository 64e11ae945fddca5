/**
 * A simulated cluster that runs an application's machine. Callers work while faults are injected. Afterward, every
 * member must answer a command and a read, and catch up.
 */
import { nextTick } from 'node:process';
import { machinePeerCodec } from '@kvd/machine';
import type { ReplicaId } from '@kvd/paxos';
import type { MembersRequest, Response } from '@kvd/store-protocol';
import { asViolation, liveness } from '../checkers/violation.js';
import { LogWorld, type RunOptions } from '../run/log-world.js';
import { ApplicationHost } from './application-host.js';
import { Archiver } from './archiver.js';
import type { Checks } from './checked-machine.js';
import { CommandChecker } from './command-checker.js';
import { Consumers } from './consumers.js';
import { CorruptionChecker, isCopy } from './corruption-checker.js';
import { HistoryChecker } from './history-checker.js';
import { type ApplicationPlan, FAULTS_END_MS } from './plan.js';
import { Readers } from './readers.js';
import { RemoteClients } from './remote-clients.js';
import { TimeChecker } from './time-checker.js';
import { Workload } from './workload.js';

const FIRST_COMMAND_MS = 500;
/** A deployment that follows another restarts each replica within this period after its beginning. */
const RESTART_MS = [500, 2_000] as const;
const RECOVERY_POLL_MS = 200;
/** A run in which no state has a majority ends this long after its faults. */
const UNDECIDED_MS = 15_000;

export class ApplicationWorld extends LogWorld<ApplicationHost> {
  declare readonly plan: ApplicationPlan;
  readonly commands: CommandChecker;
  readonly corruption: CorruptionChecker;
  readonly history: HistoryChecker = new HistoryChecker(this);
  private readonly workload: Workload;
  private readonly readers: Readers;
  private readonly consumers: Consumers;
  private readonly archiver: Archiver;
  private readonly remoteClients: RemoteClients | null;
  private readonly time: TimeChecker;
  private readonly pendingWork: (() => Promise<void>)[] = [];
  /** The replicas that have answered since the faults ended. */
  private readonly responsive = new Set<ApplicationHost>();
  /** The index that all members and readers must reach. Timers may keep adding commands, so it is fixed once all respond. */
  private finalIndex: number | null = null;
  /** True once a command has the version of the program that is being deployed. */
  private hasUpgraded = false;
  /** Until then, the latest deployment restarts replicas, and callers submit commands. */
  private deployingUntilMs = 0;
  private whyNotRecovered = 'the faults have not ended';

  constructor(
    plan: ApplicationPlan,
    readonly checks: Checks,
    options: RunOptions,
  ) {
    super(plan, machinePeerCodec, options);
    this.commands = new CommandChecker(checks.reference);
    this.corruption = new CorruptionChecker(this, checks.reference);
    this.workload = new Workload(this);
    this.readers = new Readers(this, () => this.convergence.dataMembers);
    this.consumers = new Consumers(this, () => this.convergence.dataMembers);
    this.archiver = new Archiver(this, () => this.convergence.dataMembers);
    this.remoteClients = checks.application.hasRemoteClients === true ? new RemoteClients(this) : null;
    this.time = new TimeChecker(this);
  }

  get isUnrecoverable(): boolean {
    return false;
  }

  async run(): Promise<void> {
    this.startHosts();
    this.workload.start(
      FIRST_COMMAND_MS,
      this.checks.pool.lastProgram > 1 ? FAULTS_END_MS : this.plan.faultsEndMs,
    );
    this.readers.start();
    this.archiver.poll();
    this.remoteClients?.start();
    this.time.start();
    this.startFaults();
    this.checkBounds();
    this.clock.at(this.plan.faultsEndMs, () => this.pollRecovery());
    while (this.violation === null && this.whyNotRecovered !== '' && this.step()) {
      // Any event may settle promises of a replica. A tick that is requested from a microtask follows all microtasks.
      await new Promise((resolve) => nextTick(resolve));
      this.network.flush();
      this.consumers.afterStep();
      this.guard(() => this.time.check());
      this.corruption.observe();
      if (this.plan.hashOutages !== undefined) this.guard(() => this.corruption.checkContest());
      for (const host of this.hosts) this.guard(() => this.history.checkRetention(host));
      if (this.clock.nowMs > this.plan.faultsEndMs + UNDECIDED_MS && this.corruption.lacksMajority) break;
      if (this.pendingWork.length > 0) await this.finishWork();
      if (this.checks.application.upgradesTo !== undefined) await this.advanceDeployments();
    }
    if (this.whyNotRecovered !== '' && !this.corruption.lacksMajority)
      this.violation ??= liveness('recovery', `long after the last fault, ${this.whyNotRecovered}`);
    for (const { machine } of this.convergence.dataMembers) this.guard(() => machine?.checked.checkState());
    if (this.violation === null) this.betweenEvents(() => this.archiver.check());
    for (const { machine } of this.hosts) if (machine !== null) this.betweenEvents(() => machine.dispose());
    await this.finishWork();
  }

  betweenEvents(work: () => Promise<void>): void {
    this.pendingWork.push(work);
  }

  /** The application is not called after a violation, so that the reference ends where the violation is. */
  override guard(run: () => void): void {
    if (this.violation === null) super.guard(run);
  }

  override onLeading(id: ReplicaId): void {
    super.onLeading(id);
    for (const host of this.machines)
      if (host.id === id) host.inheritedIndex = this.checks.reference.commands.length;
  }

  override onRefused(host: ApplicationHost, error: unknown): void {
    if (!host.isExpected(error)) super.onRefused(host, error);
  }

  requestMembers(
    to: ReplicaId,
    _requestId: number,
    request: MembersRequest,
    done: (response: Response) => void,
  ): void {
    const host = this.hosts[to - 1];
    host?.deliver(() =>
      host.replica?.requestMembers(request, (response) => this.clock.after(1, () => done(response))),
    );
  }

  protected createHost(id: ReplicaId, number: number): ApplicationHost {
    return new ApplicationHost(id, this, number);
  }

  private async finishWork(): Promise<void> {
    for (const work of this.pendingWork.splice(0))
      await work().catch((error: unknown) => {
        this.violation ??= asViolation(error);
      });
  }

  private async advanceDeployments(): Promise<void> {
    const { reference } = this.checks;
    if (!this.hasUpgraded && this.commands.appliedVersion === (reference.machine.version ?? 1))
      this.onUpgraded();
    if (!this.hasUpgraded || !this.hasFurtherDeployment || this.violation !== null) return;
    if (this.clock.nowMs < Math.max(FAULTS_END_MS, this.deployingUntilMs)) return;
    this.betweenEvents(() => this.deployNext());
    await this.finishWork();
  }

  private get hasFurtherDeployment(): boolean {
    return this.checks.reference.opened.program < this.checks.pool.lastProgram;
  }

  /** Restarts some replicas at the first moment at which their program may drop the old rules. They repeat the migration. */
  private onUpgraded(): void {
    this.hasUpgraded = true;
    const drawn = this.hosts.filter(() => this.random.chance(0.5));
    for (const host of drawn.length > 0 ? drawn : this.hosts.slice(0, 1))
      this.clock.after(0, () => host.crash('some'));
  }

  private async deployNext(): Promise<void> {
    const { clock, random, checks } = this;
    await checks.reference.deployNext();
    const { program } = checks.reference.opened;
    this.hasUpgraded = false;
    this.deployingUntilMs = clock.nowMs + FAULTS_END_MS;
    this.workload.start(clock.nowMs, this.deployingUntilMs);
    for (const host of this.hosts)
      clock.after(host.id > this.plan.newProgramMs.length ? 0 : random.between(...RESTART_MS), () => {
        host.installedProgram = program;
        host.stop();
      });
  }

  private pollRecovery(): void {
    const { workload, responsive } = this;
    this.whyNotRecovered = this.checkRecovery();
    this.outdatedHost?.crash('all');
    for (const host of this.convergence.dataMembers)
      if (
        host.isUp &&
        !workload.hasPendingCalls(host) &&
        (!responsive.has(host) || this.awaitsUpgrade || this.statesDiffer)
      )
        workload.probe(host, () => responsive.add(host));
    // A cluster that does not recover is asked less and less often.
    this.clock.after(Math.max(RECOVERY_POLL_MS, (this.clock.nowMs - this.plan.faultsEndMs) / 10), () =>
      this.pollRecovery(),
    );
  }

  private get awaitsUpgrade(): boolean {
    // A replica that keeps its old program rightly prevents the upgrade if its replacement has not succeeded.
    const isPrevented = this.convergence.members.some(
      ({ id }) => this.plan.newProgramMs[id - 1] === Number.POSITIVE_INFINITY,
    );
    return this.checks.application.upgradesTo !== undefined && !this.hasUpgraded && !isPrevented;
  }

  /** A replica that still runs the previous program, because a fault has made it miss its restart. */
  private get outdatedHost(): ApplicationHost | undefined {
    return this.hosts.find(
      (host) => host.isUp && host.machine !== null && host.machine.checked.program < host.nextProgram,
    );
  }

  private get statesDiffer(): boolean {
    return new Set(this.convergence.dataMembers.map((host) => this.corruption.isCorrupt(host))).size > 1;
  }

  /** Says what the cluster has yet to do, or returns ''. */
  private checkRecovery(): string {
    const { pendingChange, dataMembers } = this.convergence;
    const { reference } = this.checks;
    if (pendingChange !== '') return pendingChange;
    if (this.statesDiffer) return 'a replica goes on with a state whose hash differs';
    if (dataMembers.some(({ machine }) => machine?.hasWrongOutcome === true))
      return 'a replica goes on after a wrong outcome';
    for (const host of dataMembers) {
      if (!this.responsive.has(host) || this.workload.hasPendingCalls(host))
        return `${host.name} does not respond`;
    }
    if (this.outdatedHost !== undefined) return `${this.outdatedHost.name} runs the previous program`;
    if (this.awaitsUpgrade) return 'the new version is not in effect';
    if (this.hasFurtherDeployment || this.clock.nowMs < this.deployingUntilMs)
      return 'a deployment has not ended';
    if (this.remoteClients?.hasPendingCalls === true) return 'a remote client waits';
    this.finalIndex ??= reference.commands.length;
    const { finalIndex, readers } = this;
    for (const host of dataMembers) {
      const index = host.machine?.checked.index ?? 0;
      if (!reference.isCurrent(index, finalIndex))
        return `${host.name} is at index ${index} of ${finalIndex}`;
      if (isCopy(host)) return `the state of ${host.name} still counts as a copy`;
      if (host.hasLeaderTask !== host.replica?.isLeader)
        return `the task of ${host.name} does not follow its leadership`;
    }
    if (readers.index < finalIndex) return `a reader is at index ${readers.index} of ${finalIndex}`;
    const whyNotConsumed = this.consumers.whyNotAt(finalIndex);
    if (whyNotConsumed !== '') return whyNotConsumed;
    const whyNotWhole = this.bitRot.whyNotRepaired || this.bitRot.whyNotHistory;
    if (whyNotWhole !== '') return whyNotWhole;
    const [unread] = dataMembers.map((member) => this.history.whyNotRead(member)).filter((why) => why !== '');
    if (unread !== undefined) return unread;
    const [host] = dataMembers;
    return this.time.whyNotDone((done) => host?.deliver(() => this.workload.probeCommand(host, done)));
  }
}
