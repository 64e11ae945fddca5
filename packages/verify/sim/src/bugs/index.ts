/**
 * The list of all planted bugs (mutation testing for the invariant checkers), and a run with one of them.
 */
import type { Violation } from '../checkers/violation.js';
import { planOf } from '../scenarios/index.js';
import { simulate } from '../run/world.js';
import type { Bug } from './bug.js';
import { CORE_BUGS } from './core-bugs.js';
import { DATA_BUGS } from './data-bugs.js';
import { ERASURE_BUGS } from './erasure-bugs.js';
import { JOB_BUGS } from './job-bugs.js';
import { MEMBER_BUGS } from './member-bugs.js';
import { patchCounts, PlantError } from './patch.js';
import { QUOTA_BUGS } from './quota-bugs.js';
import { SENDER_BUGS } from './sender-bugs.js';
import { STALE_READ_BUGS } from './stale-read-bugs.js';
import { STORAGE_BUGS } from './storage-bugs.js';
import { WAL_BUGS } from './wal-bugs.js';
import { WORKFLOW_BUGS } from './workflow-bugs.js';

/** The bugs that the simulator must detect. */
export const PLANTED_BUGS: readonly Bug[] = [
  ...CORE_BUGS,
  ...STORAGE_BUGS,
  ...WAL_BUGS,
  ...DATA_BUGS,
  ...JOB_BUGS,
  ...WORKFLOW_BUGS,
  ...QUOTA_BUGS,
  ...MEMBER_BUGS,
  ...SENDER_BUGS,
  ...STALE_READ_BUGS,
  ...ERASURE_BUGS,
];

export async function runWithBug(bug: Bug, seed: number): Promise<Violation | null> {
  const plan = planOf(seed, bug.replicas ?? null, bug.scenario ?? null);
  return (await simulate(plan, { overrides: bug })).violation;
}

/** @throws PlantError if the runs have replaced methods, and called none of them */
export async function requireCalls<T>({ name }: Bug, runs: () => Promise<T>): Promise<T> {
  const before = { ...patchCounts };
  const result = await runs();
  if (patchCounts.installed > before.installed && patchCounts.called === before.called)
    throw new PlantError(`the methods that the bug ${name} replaces were never called`);
  return result;
}
