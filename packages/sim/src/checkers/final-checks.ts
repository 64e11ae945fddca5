/**
 * The final checks at the end of a run: the client-visible history, the replicas' final state, and whether the cluster
 * recovered (liveness).
 */
import type { EndedRun, Scenario } from '../scenarios/scenario.js';
import { bytes } from '../workload/keys.js';
import { PROBE_CLIENT } from '../workload/liveness-probe.js';
import type { SimWatcher } from '../workload/watcher.js';
import { checkFinalState } from './responses.js';
import type { ConvergenceCheck } from './convergence.js';
import { type HistoryChecker, observedEntryOf } from './history.js';
import type { GuaranteeChecker } from './client-guarantees.js';
import { checkSequenceNumbers } from './sequence-numbers.js';
import { liveness } from './violation.js';

/** A finished run, with everything that the final checks inspect. */
export interface CheckedRun extends EndedRun {
  readonly scenario: Scenario | undefined;
  readonly history: HistoryChecker;
  readonly guarantees: GuaranteeChecker;
  readonly convergence: ConvergenceCheck;
  readonly watchers: readonly SimWatcher[];
  /** True when every member is up and has applied every slot. */
  readonly hasCaughtUp: boolean;
}

/** Runs all final checks, and throws a `Violation` for the first one that fails. */
export function checkRun(run: CheckedRun): void {
  const { scenario, isUnrecoverable, history, guarantees, plan, convergence, reference, hasCaughtUp } = run;
  guarantees.checkAtEnd();
  checkSequenceNumbers(reference.versions.revisions);
  const isComplete = plan.operations.every(({ seed }) => seed === undefined);
  const states = hasCaughtUp
    ? convergence.dataMembers.flatMap(({ id, state }) => (state === null ? [] : { id, state }))
    : [];
  const finals = states.flatMap(({ id, state }) =>
    [...history.keys].map((key) => ({ replica: String(id), key, ...observedEntryOf(state.get(bytes(key))) })),
  );
  history.check(finals, isComplete);
  for (const { id, state } of states) checkFinalState(reference, state, id);
  if (!isUnrecoverable) assertRecovered(run);
  scenario?.expect?.(run);
}

function assertRecovered({
  convergence,
  history,
  states,
  reference,
  watchers,
  hasCaughtUp,
}: CheckedRun): void {
  if (convergence.pendingChange !== '') throw liveness('members', convergence.pendingChange);
  const unanswered = history.operations.find(
    ({ client, outcome }) => client >= PROBE_CLIENT && outcome !== 'ok',
  );
  if (unanswered !== undefined)
    throw liveness('answers', `replica ${unanswered.client - PROBE_CLIENT} does not respond`);
  if (!hasCaughtUp) {
    const where = convergence.members.map(
      (host) => `replica ${host.id} ${host.phase} ${host.state?.appliedThrough ?? '-'}`,
    );
    throw liveness('catch-up', `applied through ${states.appliedThrough}; ${where.join(', ')}`);
  }
  // Long after the last fault, all leases must have expired and every watcher must have received all events.
  if (reference.leases.size > 0)
    throw liveness('lease', `leases ${[...reference.leases.keys()].join(', ')} did not expire`);
  const behind = watchers.find((watcher) => !watcher.hasCaughtUp);
  if (behind !== undefined) throw liveness('watch', behind.describe());
}
