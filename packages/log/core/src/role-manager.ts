/**
 * Shuts down ("kills") and rebuilds the Paxos roles of a running replica: acceptor, proposer and learner. Chaos testing
 * does so for one role at a time; recovery from a failed log does so for all. A role is rebuilt as at process startup:
 * from the log on disk and, for the learner, the state on disk. References such as S1 are safety rules of
 * PROTOCOL.md (S1: persist before sending; S3: propose only safe values).
 */
import type { PaxosRole } from './api.js';
import type { ReplicaComponents } from './components.js';
import type { MainLoop } from './loop.js';

export interface RoleManagerDependencies
  extends Pick<
    ReplicaComponents,
    'ports' | 'tracer' | 'steps' | 'node' | 'logDriver' | 'killedRoles' | 'stateManager' | 'service'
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
      // Reload the learner's state, unless recoverLog() did so in the meantime: it must not be reopened while in use.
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
    const { logDriver, stateManager, node, tracer, service } = this.deps;
    // The log may work again, after an earlier recovery. No write may follow the read until the roles are replaced.
    node.onLogFailure();
    logDriver.reload((error, recovered) => {
      if (error) {
        done(error);
        return;
      }
      // A write that was in flight has told the core that it may begin another.
      node.onLogFailure();
      stateManager.killLearner();
      const restore = (): void => {
        // Discard all current roles, as the rule above demands, and tell the core the number of the last synced write.
        node.onLogFailure();
        this.deps.killedRoles.clear();
        node.step({ type: 'persisted', writeNumber: recovered.writeNumber });
        for (const role of ['acceptor', 'learner'] as const) node.restoreRole(role, recovered);
        // While the state is distrusted (it failed, or differs from that of a majority), this replica must not lead.
        if (stateManager.trust.isTrusted) node.restoreRole('proposer', recovered);
        tracer.event('warn', 'log-recovered', { marker: recovered.writeNumber });
        service.onStateReplaced();
        done(null);
      };
      stateManager.restoreLearner(() => recovered, restore);
    });
  }

  private finishRestore(role: PaxosRole): void {
    const { stateManager, node, ports, tracer, steps, service } = this.deps;
    this.restoring.delete(role);
    if (!this.deps.killedRoles.delete(role)) return;
    if (role !== 'proposer' || stateManager.trust.isTrusted) node.restoreRole(role, ports.log.recovered);
    tracer.event('info', 'role-restored', { role, chosenThrough: node.chosenThrough });
    steps.record({ type: 'role-restored', role });
    if (role === 'learner') service.onStateReplaced();
    this.deps.loop.onProgress();
  }
}
