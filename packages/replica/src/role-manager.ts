/**
 * Kills and rebuilds Paxos roles: individually for chaos testing, and all together after a log failure. A role is
 * restored as at process startup: the log, and for a learner the state, is read from disk.
 */
import type { PaxosRole } from './api.js';
import type { ReplicaComponents } from './components.js';
import type { Loop } from './loop.js';

export interface RoleDependencies
  extends Pick<
    ReplicaComponents,
    'ports' | 'tracer' | 'steps' | 'node' | 'driver' | 'down' | 'keeper' | 'watches'
  > {
  readonly loop: Pick<Loop, 'onLogFailure' | 'progress'>;
}

export class Roles {
  /** The killed roles that are being rebuilt. */
  private readonly restoring = new Set<PaxosRole>();

  constructor(private readonly deps: RoleDependencies) {}

  kill(role: PaxosRole): void {
    if (this.deps.down.has(role)) return;
    const { tracer, steps, node, driver, keeper } = this.deps;
    tracer.event('warn', 'role-killed', { role });
    steps.tell({ type: 'role-killed', role });
    this.deps.down.add(role);
    node.killRole(role);
    driver.dropRole(role);
    if (role === 'learner') keeper.killLearner();
  }

  restore(role: PaxosRole): void {
    if (!this.deps.down.has(role) || this.restoring.has(role)) return;
    this.restoring.add(role);
    const { driver, keeper, ports, loop } = this.deps;
    driver.reload((error) => {
      if (error) {
        this.restoring.delete(role);
        loop.onLogFailure(error);
      }
      // Unless recoverLog() has rebuilt the learner in the meantime: its state must not be reopened while in use.
      else if (role === 'learner' && this.deps.down.has(role))
        keeper.restoreLearner(
          () => ports.log.recovered,
          () => this.restored(role),
        );
      else this.restored(role);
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
    const { driver, keeper, node, tracer } = this.deps;
    driver.reload((error, recovered) => {
      if (error) {
        done(error);
        return;
      }
      keeper.killLearner();
      const restore = (): void => {
        node.poison();
        this.deps.down.clear();
        node.step({ type: 'persisted', marker: recovered.marker });
        for (const role of ['acceptor', 'learner'] as const) node.restoreRole(role, recovered);
        // While the state is distrusted, this replica must not lead.
        if (keeper.trust.isTrusted) node.restoreRole('proposer', recovered);
        tracer.event('warn', 'log-recovered', { marker: recovered.marker });
        done(null);
      };
      keeper.restoreLearner(() => recovered, restore);
    });
  }

  private restored(role: PaxosRole): void {
    const { keeper, node, ports, tracer, steps, watches } = this.deps;
    this.restoring.delete(role);
    if (!this.deps.down.delete(role)) return;
    if (role !== 'proposer' || keeper.trust.isTrusted) node.restoreRole(role, ports.log.recovered);
    tracer.event('info', 'role-restored', { role, chosenThrough: node.chosenThrough });
    steps.tell({ type: 'role-restored', role });
    if (role === 'learner') watches.onStateReplaced();
    this.deps.loop.progress();
  }
}
