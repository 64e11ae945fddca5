/** Runs one seed with an application's machine: first the cluster, and then the tests of the machine's contract. */
import type { Violation } from '../checkers/violation.js';
import type { RunOptions } from '../run/log-world.js';
import { Random } from '../run/random.js';
import type { Application } from './application.js';
import { ApplicationWorld } from './application-world.js';
import type { Checks } from './checked-machine.js';
import { ContractTest } from './contract.js';
import { MachinePool } from './machine-pool.js';
import { Mistake } from './mistake.js';
import { testOldRules } from './old-rules.js';
import { applicationPlan } from './plan.js';
import { Reference } from './reference.js';

export interface ApplicationOutcome {
  readonly violation: Violation | null;
  /** The clause of its contract that the machine has broken, or ''. */
  readonly likelyCause: string;
  /** Equal runs have equal digests. */
  readonly digest: string;
  /** The commands that were applied, and the snapshots that members of the cluster restored. */
  readonly commands: number;
  readonly restores: number;
  readonly trace: readonly string[];
}

/** @throws Mistake if the application's machines cannot be created or disposed of, or a program changes the rules of the previous one */
export async function runApplication(
  given: Application,
  seed: number,
  options: RunOptions = {},
): Promise<ApplicationOutcome> {
  const pool = new MachinePool(given);
  try {
    const last = pool.lastProgram > 0 ? await pool.openAt(pool.lastProgram, null) : null;
    const application = last === null ? given : { ...given, upgradesTo: last.machine.version ?? 1 };
    await testOldRules(application, pool, new Random(seed, 'old rules'));
    const reference = await Reference.open(application, pool);
    const checks: Checks = {
      application,
      pool,
      reference,
      random: new Random(seed, 'checks'),
      snapshots: new Map(),
      snapshotHashes: new Map(),
    };
    const world = new ApplicationWorld(applicationPlan(seed, application), checks, options);
    await world.run();
    const {
      violation,
      commands: { restores },
      eventLog,
    } = world;
    const needsTest = violation === null || (violation instanceof Mistake && !reference.hasFailed);
    const diagnosis = needsTest
      ? await new ContractTest(checks, world.hosts.length).run(
          violation === null ? [] : [...restores, { from: reference.commands.length, to: 1 }],
        )
      : null;
    return {
      violation: violation ?? diagnosis?.mistake ?? null,
      likelyCause: diagnosis?.cause ?? '',
      digest: eventLog.digest,
      commands: reference.commands.length,
      restores: restores.length,
      trace: eventLog.lines,
    };
  } finally {
    await pool.disposeAll();
  }
}
