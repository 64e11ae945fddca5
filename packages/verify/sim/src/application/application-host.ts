/** A simulated computer that runs the application's state machine, with all its calls checked. */
import type { LogDirectory } from '@kvd/log-directory';
import type { MachineOptions, MachineReplica } from '@kvd/machine';
import type { Incarnation, Slot } from '@kvd/paxos';
import { KvdError } from '@kvd/protocol';
import { StoreError } from '@kvd/storage';
import { safety } from '../checkers/violation.js';
import type { LogContext } from '../host/machine-context.js';
import { CheckedMachine, type Checks } from './checked-machine.js';
import type { CommandChecker, NumberedCommand } from './command-checker.js';
import { HostedMachine } from './hosted-machine.js';
import { MachineHost } from './machine-host.js';
import { type ApplicationPlan, type HashOutage, RETAINS_ALL_BYTES } from './plan.js';

/** The mean virtual time that the application's asynchronous work takes. */
const WORK_MS = 10;

export interface ApplicationContext extends LogContext {
  readonly plan: ApplicationPlan;
  readonly checks: Checks;
  readonly commands: CommandChecker;
  readonly history: { onApplied(slot: Slot, index: number): void };
  readonly corruption: { onOverruled(host: ApplicationHost): void };
  /** Runs `work` to its end before the next event. If it fails, so does the run. */
  betweenEvents(work: () => Promise<void>): void;
}

export class ApplicationHost extends MachineHost<ApplicationContext, NumberedCommand> {
  machine: HostedMachine | null = null;
  /** The commands that had been applied anywhere when this replica last became the leader. */
  inheritedIndex = 0;
  /** True while the task of whileLeader() runs. */
  hasLeaderTask = false;
  /** Set by the deployments that follow the first. */
  installedProgram: number | null = null;
  readonly appliedSlots = new Set<Slot>();
  private hasChangedRule = false;
  private hasLostPower = false;
  private readonly storages = new Map<Incarnation, Map<string, unknown>>();

  protected createMachine(directory: LogDirectory): Promise<HostedMachine> {
    return this.perform(this.processNumber, () => this.openMachine(directory));
  }

  private async openMachine({ identity: { incarnation } }: LogDirectory): Promise<HostedMachine> {
    const { world, name, processNumber } = this;
    const { checks, commands } = world;
    const storage = this.storages.get(incarnation) ?? new Map<string, unknown>();
    if (checks.application.usesStorage === true) this.storages.set(incarnation, storage);
    const start = { storage, isUpgraded: this.isUpgraded, appliedVersion: commands.appliedVersion };
    const opened = await checks.pool.open(this.nextProgram, start);
    this.machine = new HostedMachine(new CheckedMachine(name, opened, checks), {
      name,
      storage,
      checks,
      commands,
      initialState: world.plan.initialStates?.[this.id - 1] ?? 0,
      hasHash: !this.hasHashOutage('absent') || !this.disk.memory.texts.has('state-contested'),
      isHashFailing: () => this.hasHashOutage('throws'),
      acceptsWrongly: (index) => this.acceptsWrongly(index),
      changesRule: () => this.changesRule(),
      hasStarted: () => this.replica !== null,
      guard: (run) => world.guard(run),
      perform: (work) => this.perform(processNumber, work),
    });
    return this.machine;
  }

  private acceptsWrongly(index: number): boolean {
    const { plan, clock, commands } = this.world;
    const fault = plan.wrongOutcome;
    if (fault?.replica !== this.id || clock.nowMs < fault.fromMs || commands.wrongOutcome !== null)
      return false;
    // A replica replays its log before it is up.
    if (clock.nowMs >= plan.faultsEndMs || fault.isInReplay === this.isUp) return false;
    commands.wrongOutcome = { who: this.name, index };
    return true;
  }

  private changesRule(): boolean {
    if (this.world.plan.changedRuleMs === undefined || this.isUp || this.hasChangedRule) return false;
    this.hasChangedRule = true;
    return true;
  }

  protected override get mayLoseUnsynced(): boolean {
    return this.world.plan.wrongOutcome === undefined || this.hasLostPower;
  }

  /** The program that the next process runs. */
  get nextProgram(): number {
    return this.installedProgram ?? Math.min(this.world.checks.pool.lastProgram, Number(this.isUpgraded));
  }

  /** True once the first deployment has reached this replica. The previous program must first have left some state. */
  private get isUpgraded(): boolean {
    const { clock, plan, checks } = this.world;
    if (checks.pool.lastProgram > 0 && checks.reference.commands.length === 0) return false;
    return clock.nowMs >= (plan.newProgramMs[this.id - 1] ?? 0);
  }

  private hasHashOutage(kind: HashOutage['kind']): boolean {
    const { plan, clock } = this.world;
    return (plan.hashOutages ?? []).some(
      (outage) =>
        outage.kind === kind &&
        outage.replica === this.id &&
        clock.nowMs >= outage.fromMs &&
        clock.nowMs < outage.untilMs,
    );
  }

  protected override machineOptions(): Partial<MachineOptions> {
    return { sessionIdleMs: this.world.plan.sessionIdleMs, retainBytes: this.retainBytes };
  }

  get retainsAll(): boolean {
    return this.retainBytes === RETAINS_ALL_BYTES;
  }

  private get retainBytes(): number {
    const { retainBytes, retainingReplica = this.id } = this.world.plan;
    return retainingReplica === this.id ? retainBytes : 0;
  }

  protected override onApplied(slot: Slot, index: number): void {
    this.appliedSlots.add(slot);
    this.world.history.onApplied(slot, index);
  }

  /** Runs a task that checks the promises of whileLeader(). It takes a while to end. */
  protected override onStarted(replica: MachineReplica<NumberedCommand>): void {
    const { world, name, machine, processNumber } = this;
    if (world.plan.changedRuleMs !== undefined && machine?.isCorrupt === true)
      throw safety('S12', `${name} starts although its replay has not reproduced the agreed hash`);
    replica.whileLeader(async (signal) => {
      if (!this.isAlive(processNumber)) return;
      world.guard(() => {
        const index = machine?.index ?? 0;
        if (this.hasLeaderTask)
          throw safety('leader-task', `${name} starts a task before the last has ended`);
        if (!world.checks.reference.isCurrent(index, this.inheritedIndex))
          throw safety(
            'leader-task',
            `${name} starts a task at index ${index}, after a leader had committed ${this.inheritedIndex}`,
          );
      });
      this.hasLeaderTask = true;
      await new Promise<void>((resolve) =>
        signal.addEventListener('abort', () => {
          if (this.isAlive(processNumber)) this.after(this.random.exponential(10 * WORK_MS), resolve);
        }),
      );
      this.hasLeaderTask = false;
    });
  }

  /** Corrupts the machine's state, if it has a hash that shows that. */
  override diverge(): void {
    if (this.isUp && this.machine?.hash !== undefined) this.machine.isCorrupt = true;
  }

  protected override onDiverged(isOverruled: boolean): void {
    const { plan, corruption } = this.world;
    if (isOverruled) corruption.onOverruled(this);
    if (this.hasLostPower) return;
    if (
      isOverruled &&
      this.machine?.hasWrongOutcome === true &&
      this.world.checks.application.usesStorage === true
    ) {
      this.hasLostPower = true;
      this.after(0, () => this.crash('all'));
    }
    if (plan.faults.some(({ kind }) => kind === 'diverge') || this.machine?.hasWrongOutcome === true) return;
    throw safety(
      'false-alarm',
      `${this.name} reports a divergence, although all replicas have the same state`,
    );
  }

  isExpected(error: unknown): boolean {
    if (!(error instanceof KvdError)) return false;
    if (error.code === 'KVD_STORAGE') return error.cause instanceof StoreError || this.disk.isTampered;
    // The replica restarts. The end of the run shows whether it was right to stop.
    if (error.code === 'KVD_STATE_DIVERGED') return true;
    const {
      checks,
      protocol: { chain },
    } = this.world;
    const { upgradesTo } = checks.application;
    if (error.code === 'KVD_MACHINE_FAILED' && this.world.commands.mayBeWrong(this.name, error.index ?? 0))
      return true;
    if (error.code === 'KVD_MACHINE_FAILED' && this.contradictsAgreedHash(error.index ?? 0)) return true;
    if (error.code !== 'KVD_MACHINE_FAILED' || upgradesTo === undefined) return false;
    // A new version waits for all members, but for no other replica. The first version of a cluster waits for none.
    const isMember = chain.members.some(({ incarnation }) => incarnation === this.identity?.incarnation);
    if (this.machine?.version === upgradesTo) return !isMember && chain.everIncluded(this.identity);
    return !isMember || checks.reference.commands.every(({ context }) => context.version === upgradesTo);
  }

  /** If the state on which the majority had agreed was the corrupt one, the operator accepts that of the replay. */
  private contradictsAgreedHash(index: number): boolean {
    const { machine, agreedHashIndex } = this;
    if (machine === null || index === 0 || index !== agreedHashIndex) return false;
    if (machine.isCorrupt) return true;
    if (!this.world.plan.faults.some(({ kind }) => kind === 'diverge')) return false;
    this.deleteFile('agreed-hash');
    return true;
  }

  private perform<T>(processNumber: number, work: () => Promise<T>): Promise<T> {
    return new Promise((resolve) =>
      this.after(this.random.exponential(WORK_MS), () =>
        this.world.betweenEvents(async () => {
          if (!this.isAlive(processNumber)) return;
          const result = await work();
          this.after(0, () => resolve(result));
        }),
      ),
    );
  }

  protected override onProcessEnded(): void {
    const { machine } = this;
    if (machine !== null) this.world.betweenEvents(() => machine.dispose());
    this.machine = null;
    this.hasLeaderTask = false;
    super.onProcessEnded();
  }
}
