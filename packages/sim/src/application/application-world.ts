/**
 * A simulated cluster that runs an application's machine. Callers work while faults are injected. Afterward, every
 * member must answer a command and a read, and catch up.
 */
import { nextTick } from 'node:process';
import { machinePeerCodec } from '@kvd/machine';
import type { ReplicaId } from '@kvd/paxos';
import type { MembersRequest, Response } from '@kvd/protocol';
import { asViolation, liveness } from '../checkers/violation.js';
import { LogWorld, type RunOptions } from '../run/log-world.js';
import { ApplicationHost } from './application-host.js';
import type { Checks } from './checked-machine.js';
import { CommandChecker } from './command-checker.js';
import type { ApplicationPlan } from './plan.js';
import { Workload } from './workload.js';

const RECOVERY_POLL_MS = 200;

export class ApplicationWorld extends LogWorld<ApplicationHost> {
  declare readonly plan: ApplicationPlan;
  readonly commands: CommandChecker;
  private readonly workload: Workload;
  private readonly pendingWork: (() => Promise<void>)[] = [];
  /** The replicas that have answered since the faults ended. */
  private readonly responsive = new Set<ApplicationHost>();
  private hasUpgraded = false;
  private hasRecovered = false;

  constructor(
    plan: ApplicationPlan,
    readonly checks: Checks,
    options: RunOptions,
  ) {
    super(plan, machinePeerCodec, options);
    this.commands = new CommandChecker(checks.reference);
    this.workload = new Workload(this);
  }

  get isUnrecoverable(): boolean {
    return false;
  }

  async run(): Promise<void> {
    this.startHosts();
    this.workload.start();
    this.startFaults();
    this.checkBounds();
    this.clock.at(this.plan.faultsEndMs, () => this.pollRecovery());
    while (this.violation === null && !this.hasRecovered && this.step()) {
      // Any event may settle promises of a replica. A tick that is requested from a microtask follows all microtasks.
      await new Promise((resolve) => nextTick(resolve));
      this.network.flush();
      if (this.pendingWork.length > 0) await this.finishWork();
      if (!this.hasUpgraded && this.commands.appliedVersion === this.checks.application.upgradesTo)
        this.onUpgraded();
    }
    if (!this.hasRecovered)
      this.violation ??= liveness('recovery', `long after the last fault, ${this.whyNotRecovered}`);
    for (const { machine } of this.convergence.dataMembers) this.guard(() => machine?.checked.checkState());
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

  /** Restarts some replicas at the first moment at which their program may drop the old rules. */
  private onUpgraded(): void {
    this.hasUpgraded = true;
    for (const host of this.hosts) if (this.random.chance(0.5)) this.clock.after(0, () => host.crash('some'));
  }

  private pollRecovery(): void {
    const { workload, responsive } = this;
    this.hasRecovered = this.whyNotRecovered === '';
    for (const host of this.convergence.dataMembers)
      if (host.isUp && !workload.hasPendingCalls(host) && (!responsive.has(host) || this.awaitsUpgrade))
        workload.probe(host, () => responsive.add(host));
    // A cluster that does not recover is asked less and less often.
    this.clock.after(Math.max(RECOVERY_POLL_MS, (this.clock.nowMs - this.plan.faultsEndMs) / 10), () =>
      this.pollRecovery(),
    );
  }

  private get awaitsUpgrade(): boolean {
    return this.checks.application.upgradesTo !== undefined && !this.hasUpgraded;
  }

  private get whyNotRecovered(): string {
    const { pendingChange, dataMembers } = this.convergence;
    const { reference } = this.checks;
    const lastIndex = reference.commands.length;
    if (pendingChange !== '') return pendingChange;
    for (const host of dataMembers) {
      const index = host.machine?.checked.index ?? 0;
      if (!this.responsive.has(host) || this.workload.hasPendingCalls(host))
        return `${host.name} does not respond`;
      if (!reference.isCurrent(index, lastIndex)) return `${host.name} is at index ${index} of ${lastIndex}`;
    }
    return this.awaitsUpgrade ? 'the new version is not in effect' : '';
  }
}
