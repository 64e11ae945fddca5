/** Runs a plan in the simulator with its checkers switched off, and records the steps of all replicas. */
import type { Identity, Incarnation } from '@kvd/paxos';
import { asViolation } from '../checkers/violation.js';
import type { OverrideContext, ReplicaOverrides } from '../overrides.js';
import type { Plan } from '../plan/plan.js';
import type { RunOutcome } from '../run/outcome.js';
import { World } from '../run/world.js';
import { DiskRecorder } from './disk-recorder.js';
import { ProcessRecorder } from './process-recorder.js';
import type { Step } from './step.js';

export interface RecordedRun {
  readonly steps: readonly Step[];
  /** It has a violation only if the production code has thrown, or the run has not ended. */
  readonly outcome: RunOutcome;
}

/** The checkers still see the run, because the faults depend on their records. What they find is ignored. */
class UncheckedWorld extends World {
  override guard(run: () => void): void {
    try {
      run();
    } catch (thrown) {
      const violation = asViolation(thrown);
      if (violation !== thrown) this.violation ??= violation;
    }
  }
}

export async function recordRun(plan: Plan, bug: ReplicaOverrides = {}): Promise<RecordedRun> {
  const steps: Step[] = [];
  const disks = new Map<Incarnation, DiskRecorder>();
  let lastReadId = 0;
  const diskOf = (context: OverrideContext): DiskRecorder => {
    const { identity, id } = context;
    const disk =
      disks.get(identity.incarnation) ??
      new DiskRecorder(identity, plan.witnesses.includes(id), steps, () => context.now());
    disks.set(identity.incarnation, disk);
    return disk;
  };
  const overrides: ReplicaOverrides = {
    ...bug,
    log(log, context) {
      diskOf(context).observeLog(log);
      bug.log?.(log, context);
    },
    replica(replica, context) {
      const disk = diskOf(context);
      bug.replica?.(replica, context);
      disk.onRecovered(replica.ports.log.recovered);
      disk.observeState(replica.ports.state);
      new ProcessRecorder(replica, disk, () => ++lastReadId).observe();
    },
  };
  const world = new UncheckedWorld(plan, { overrides });
  const outcome = await world.run();
  const remaining = new Set(world.machines.map(({ identity }) => identity?.incarnation));
  const counted = steps.filter(({ isTentative }) => isTentative !== true);
  return {
    steps: withLostDisks(counted, ({ incarnation }) => !remaining.has(incarnation)),
    outcome,
  };
}

/** A disk that no machine has at the end of the run was lost after its last step. */
function withLostDisks(steps: readonly Step[], isLost: (node: Identity) => boolean): Step[] {
  const lastSteps = new Map(steps.map((step) => [step.node.incarnation, step]));
  return steps.flatMap((step) =>
    lastSteps.get(step.node.incarnation) === step && isLost(step.node)
      ? [step, { ...step, action: 'LoseDisk', args: [] }]
      : step,
  );
}
