/**
 * Kills roles and builds them again: one at a time for chaos, all of them after the log failed. A role comes
 * back as at the start of a process: the log, and for a learner the state, is read from disk.
 */
import type { PaxosRole } from './api.js';
import type { Parts } from './parts.js';
import type { Loop } from './loop.js';

export class Roles {
  /** The killed roles that are being built again. */
  private readonly restoring = new Set<PaxosRole>();

  constructor(private readonly replica: Parts & { readonly loop: Loop }) {}

  kill(role: PaxosRole): void {
    if (this.replica.down.has(role)) return;
    const { tracer, steps, node, driver, keeper } = this.replica;
    tracer.event('warn', 'role-killed', { role });
    steps.tell({ type: 'role-killed', role });
    this.replica.down.add(role);
    node.killRole(role);
    driver.dropRole(role);
    if (role === 'learner') keeper.killLearner();
  }

  restore(role: PaxosRole): void {
    if (!this.replica.down.has(role) || this.restoring.has(role)) return;
    this.restoring.add(role);
    const { driver, keeper, ports, loop } = this.replica;
    driver.reload((error) => {
      if (error) {
        this.restoring.delete(role);
        loop.onLogFailure(error);
      }
      // Unless recoverLog() has built the learner meanwhile: its state must not be opened again under it.
      else if (role === 'learner' && this.replica.down.has(role))
        keeper.restoreLearner(
          () => ports.log.recovered,
          () => this.restored(role),
        );
      else this.restored(role);
    });
  }

  /**
   * Builds all roles from one reading of the log, as at the start of a process. Roles that chaos had killed
   * live again.
   *
   * Rule: a role that was built after the log failed, and before this reading, is replaced too.
   * Why: it may have voted after the reading. The new acceptor would not know of that vote, and its next
   *   promise would leave it out. (S1, S3)
   */
  recoverLog(done: (error: Error | null) => void): void {
    const { driver, keeper, node, tracer } = this.replica;
    driver.reload((error, recovered) => {
      if (error) {
        done(error);
        return;
      }
      keeper.killLearner();
      const restore = (): void => {
        node.poison();
        this.replica.down.clear();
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
    const { keeper, node, ports, tracer, steps, watches } = this.replica;
    this.restoring.delete(role);
    if (!this.replica.down.delete(role)) return;
    if (role !== 'proposer' || keeper.trust.isTrusted) node.restoreRole(role, ports.log.recovered);
    tracer.event('info', 'role-restored', { role, chosenThrough: node.chosenThrough });
    steps.tell({ type: 'role-restored', role });
    if (role === 'learner') watches.onStateReplaced();
    this.replica.loop.progress();
  }
}
