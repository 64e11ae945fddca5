/**
 * The checks at the end of a simulation run: the history of client operations, the replicas' final state compared with
 * the reference model (an independent implementation of the data model), and whether the cluster recovered from the
 * injected faults (liveness).
 */
import type { EndedRun, Scenario } from '../scenarios/scenario.js';
import type { Host } from '../host/host.js';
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
  readonly convergence: ConvergenceCheck<Host>;
  readonly watchers: readonly SimWatcher[];
  /** True when every member is up and has applied every slot. */
  readonly hasCaughtUp: boolean;
}

/** Runs all final checks, and throws a `Violation` for the first one that fails. */
export function checkRun(run: CheckedRun): void {
  const { scenario, isUnrecoverable, history, guarantees, plan, convergence, reference, hasCaughtUp } = run;
  guarantees.checkAtEnd();
  checkSequenceNumbers(reference.versions.revisions);
  // Operations with a `seed` make random choices as they run. If there are any, the history may lack some writes.
  const hasAllWrites = plan.operations.every(({ seed }) => seed === undefined);
  // The key-value data of each member other than a witness. It is final only if all members have caught up.
  const finalStates = hasCaughtUp
    ? convergence.dataMembers.flatMap(({ id, kvState: state }) => (state === null ? [] : { id, state }))
    : [];
  // The final value of every accessed key on every replica.
  const finals = finalStates.flatMap(({ id, state }) =>
    [...history.keys].map((key) => ({ replica: String(id), key, ...observedEntryOf(state.get(bytes(key))) })),
  );
  history.check(finals, hasAllWrites);
  run.workflows.checkGroups();
  // The model supplies only the names. `0` is the character after `/`.
  const queueKeys = reference.versions.keysIn({ from: 'kvd/queue/', to: 'kvd/queue0' });
  for (const { id, state } of finalStates) {
    run.workflows.checkFinalKeys((key) => observedEntryOf(state.get(Buffer.from(key))).value, queueKeys);
    checkFinalState(reference, state, id);
  }
  // A scenario that destroys more disks than the cluster tolerates is not expected to recover.
  if (!isUnrecoverable) assertRecovered(run);
  scenario?.expect?.(run);
}

/** The liveness checks. `liveness(name, detail)` builds the `Violation` for the check with that name. */
function assertRecovered({
  convergence,
  history,
  states,
  reference,
  watchers,
  hasCaughtUp,
}: CheckedRun): void {
  if (convergence.pendingChange !== '') throw liveness('members', convergence.pendingChange);
  // After the faults end, each replica is probed by a client with the number PROBE_CLIENT + replica id.
  const unanswered = history.operations.find(
    ({ client, outcome }) => client >= PROBE_CLIENT && outcome !== 'ok',
  );
  if (unanswered !== undefined)
    throw liveness('answers', `replica ${unanswered.client - PROBE_CLIENT} does not respond`);
  if (!hasCaughtUp) {
    const memberProgress = convergence.members.map(
      (host) => `replica ${host.id} ${host.phase} ${host.state?.appliedThrough ?? '-'}`,
    );
    throw liveness('catch-up', `applied through ${states.appliedThrough}; ${memberProgress.join(', ')}`);
  }
  // Long after the last fault, all leases must have expired and every watcher must have received all events.
  if (reference.leases.size > 0)
    throw liveness('lease', `leases ${[...reference.leases.keys()].join(', ')} did not expire`);
  const { completedErasures, versions } = reference;
  if (completedErasures < versions.erasures.length)
    throw liveness(
      'erasure',
      `only ${completedErasures} of ${versions.erasures.length} erasures are complete`,
    );
  if (versions.hasExpiringKeys) throw liveness('expiry', 'keys whose TTL has ended were not deleted');
  const behind = watchers.find((watcher) => !watcher.hasCaughtUp);
  if (behind !== undefined) throw liveness('watch', behind.describe());
}
