/**
 * Kills and rebuilds Paxos roles: individually for chaos testing, and all together after a log failure. A role is
 * restored as at process startup: the log, and for a learner the state, is read from disk.
 */
import type { PaxosRole } from './api.js';
import type { ReplicaComponents } from './components.js';
import type { MainLoop } from './loop.js';

export interface RoleManagerDependencies
  extends Pick<
    ReplicaComponents,
    'ports' | 'tracer' | 'steps' | 'node' | 'logDriver' | 'killedRoles' | 'stateManager' | 'watches'
  > {
  readonly loop: Pick<MainLoop, 'onLogFailure' | 'onProgress'>;
}

export class RoleManager {
  /** The killed roles that are being rebuilt. */
  private readonly restoring = new Set<PaxosRole>();

  constructor(private readonly deps: RoleManagerDependencies) {}

  kill(role: PaxosRole): void {
    if (this.deps.killedRoles.has(role)) return;
    const { tracer, steps, node, logDriver, stateManager } = this.deps;
    tracer.event('warn', 'role-killed', { role });
    steps.record({ type: 'role-killed', role });
    this.deps.killedRoles.add(role);
    node.killRole(role);
    logDriver.dropRole(role);
    if (role === 'learner') stateManager.killLearner();
  }

  restore(role: PaxosRole): void {
    if (!this.deps.killedRoles.has(role) || this.restoring.has(role)) return;
    this.restoring.add(role);
    const { logDriver, stateManager, ports, loop } = this.deps;
    logDriver.reload((error) => {
      if (error) {
        this.restoring.delete(role);
        loop.onLogFailure(error);
      }
      // Unless recoverLog() has rebuilt the learner in the meantime: its state must not be reopened while in use.
      else if (role === 'learner' && this.deps.killedRoles.has(role))
        stateManager.restoreLearner(
          () => ports.log.recovered,
          () => this.finishRestore(role),
        );
      else this.finishRestore(role);
    });
  }

  /**
   * Rebuilds all roles from a single read of the log, as at process startup. Roles that chaos testing had killed are
   * restored too.
   *
   * Rule: a role that was built after the log failed, and before this read, is replaced too.
   * Why: it may have voted after the read. The new acceptor would not know of that vote, and its next promise would
   *   omit it. (S1, S3)
   */
  recoverLog(done: (error: Error | null) => void): void {
    const { logDriver, stateManager, node, tracer } = this.deps;
    logDriver.reload((error, recovered) => {
      if (error) {
        done(error);
        return;
      }
      stateManager.killLearner();
      const restore = (): void => {
        node.onLogFailure();
        this.deps.killedRoles.clear();
        node.step({ type: 'persisted', marker: recovered.marker });
        for (const role of ['acceptor', 'learner'] as const) node.restoreRole(role, recovered);
        // While the state is distrusted, this replica must not lead.
        if (stateManager.trust.isTrusted) node.restoreRole('proposer', recovered);
        tracer.event('warn', 'log-recovered', { marker: recovered.marker });
        done(null);
      };
      stateManager.restoreLearner(() => recovered, restore);
    });
  }

  private finishRestore(role: PaxosRole): void {
    const { stateManager, node, ports, tracer, steps, watches } = this.deps;
    this.restoring.delete(role);
    if (!this.deps.killedRoles.delete(role)) return;
    if (role !== 'proposer' || stateManager.trust.isTrusted) node.restoreRole(role, ports.log.recovered);
    tracer.event('info', 'role-restored', { role, chosenThrough: node.chosenThrough });
    steps.record({ type: 'role-restored', role });
    if (role === 'learner') watches.onStateReplaced();
    this.deps.loop.onProgress();
  }
}
