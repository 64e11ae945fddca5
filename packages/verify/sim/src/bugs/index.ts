/**
 * The list of all planted bugs (mutation testing for the invariant checkers), and the search for a seed that exposes
 * one.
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

export interface SeedSearchResult {
  /** The seed that exposed the bug, or null if none did. */
  readonly seed: number | null;
  readonly seeds: number;
  readonly violation: Violation | null;
}

/**
 * Runs seeds with the bug planted until one fails: first the seed recorded with the bug, then 1, 2, 3, …
 * @throws PlantError if the bug could not be planted, or no run called a method that it replaced
 */
export async function findExposingSeed(bug: Bug, seedsMax: number): Promise<SeedSearchResult> {
  const before = { ...patchCounts };
  const result = await runUntilViolation(bug, seedsMax);
  if (patchCounts.installed > before.installed && patchCounts.called === before.called)
    throw new PlantError(`the methods that the bug ${bug.name} replaces were never called`);
  return result;
}

async function runUntilViolation(bug: Bug, seedsMax: number): Promise<SeedSearchResult> {
  const first = bug.seed === undefined ? [] : [bug.seed];
  const others = Array.from({ length: seedsMax - first.length }, (_, i) => i + 1);
  for (const [index, seed] of [...first, ...others].entries()) {
    const { violation } = await simulate(planOf(seed, bug.replicas ?? null, bug.scenario ?? null), {
      overrides: bug,
    });
    if (violation !== null) return { seed, seeds: index + 1, violation };
  }
  return { seed: null, seeds: seedsMax, violation: null };
}
