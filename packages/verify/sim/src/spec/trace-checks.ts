/** Runs of the real code that the specification must allow, and planted bugs that it must reject. */
import { PLANTED_BUGS } from '../bugs/index.js';
import type { ReplicaOverrides } from '../overrides.js';
import type { Plan } from '../plan/plan.js';
import { planOf } from '../scenarios/index.js';
import type { Check } from './check.js';
import { type RecordedRun, recordRun } from './record-run.js';
import { describeIllegalStep, validateTrace } from './validate-trace.js';

/** Runs that are known to contain these actions, which random seeds seldom do. */
const SCENARIO_RUNS: readonly (readonly [scenario: string, seed: number, actions: readonly string[]])[] = [
  ['members-and-roles', 2, ['ProposeMembers', 'LoseDisk', 'Crash', 'CrashAcceptor', 'InstallSnapshot']],
  ['witness-joins', 1, ['ProposeMembers', 'Truncate', 'Skip', 'ServeRead']],
  ['erase-with-witness', 1, ['Purge', 'Crash']],
  ['flipped-bits', 1, ['LoseState', 'InstallSnapshot']],
];

/** Each bug, a seed in which it has an effect, and the action and the rule at which TLC must stop. */
export const REJECTED_BUGS: readonly (readonly [bug: string, seed: number, action: string, rule: string])[] =
  [
    ['small-quorum-odd', 1, 'LearnFromVotes', 'S5-quorum'],
    ['small-quorum-even', 1, 'LearnFromVotes', 'S5-quorum'],
    ['lowest-ballot', 7, 'ProposeFilling', 'S3-highest'],
    ['foreign-chosen-through', 15, 'LearnFromLeader', 'S4-same-ballot'],
    ['reused-ballot', 4, 'Campaign', 'S2-new-ballot'],
    ['wiped-vote', 5, 'LearnFromVotes', 'S5-quorum'],
    ['double-vote', 14, 'LearnFromVotes', 'S5-quorum'],
    ['read-without-round', 15, 'ServeRead', 'S7-round'],
    ['read-before-own-slot', 40, 'ServeRead', 'S7-promises'],
    ['accept-below-promise', 7, 'OnAccept', 'S2-accept'],
    ['promise-hides-entries', 34, 'SentPromise', 'S3'],
    ['first-page-is-all', 64, 'ProposeNew', 'S3-free'],
    ['answer-before-sync', 1, 'SentPrepare', 'S1-prepare'],
    ['forgotten-promise', 7, 'Recovered', 'S1'],
    ['long-cut', 1, 'Sync', 'S9'],
    ['in-force-at-once', 1, 'LearnFromVotes', 'S5-quorum'],
    ['old-quorum', 1, 'LearnFromVotes', 'S5-quorum'],
    ['old-incarnation-counts', 3, 'LearnFromVotes', 'S5-quorum'],
    ['removed-votes', 1, 'LearnFromVotes', 'S5-quorum'],
    ['unasked-voters', 54, 'ProposeFilling', 'S3-highest'],
    ['witness-cuts-too-far', 1, 'Truncate', 'W1'],
    ['witness-skips-too-far', 1, 'OfferSkip', 'W2-truncated'],
    ['witness-skips-installed', 113, 'OfferSkip', 'W2-installed'],
    ['purge-cuts-too-far', 4, 'Purge', 'W1'],
  ];

export function traceChecks(): Check[] {
  return [
    ...SCENARIO_RUNS.map(([scenario, seed, actions]) => seedCheck(seed, scenario, actions)),
    ...REJECTED_BUGS.map((row) => bugCheck(...row)),
  ];
}

export function seedCheck(seed: number, scenario: string | null, actions: readonly string[] = []): Check {
  return {
    name: `trace of seed ${seed}${scenario === null ? '' : ` in scenario ${scenario}`}`,
    async run() {
      const run = await record(planOf(seed, null, scenario));
      const { steps, illegal } = await validateTrace(run);
      if (illegal !== undefined) throw new Error(describeIllegalStep(illegal));
      if (run.outcome.violation !== null)
        throw new Error(`the run has ended early: ${run.outcome.violation.message}`);
      const missing = ['LearnFromVotes', ...actions].find(
        (name) => !steps.some(({ action }) => action === name),
      );
      if (missing !== undefined) throw new Error(`the run has no step ${missing}`);
      return `${steps.length.toLocaleString('en-US')} steps`;
    },
  };
}

export function bugCheck(name: string, seed: number, action: string, rule: string): Check {
  return {
    name: `planted bug ${name}`,
    async run() {
      const bug = PLANTED_BUGS.find((each) => each.name === name);
      if (bug === undefined) throw new Error('there is no such bug');
      const { illegal } = await validateTrace(
        await record(planOf(seed, bug.replicas ?? null, bug.scenario ?? null), bug),
      );
      if (illegal === undefined) throw new Error(`seed ${seed} has no illegal step`);
      const report = describeIllegalStep(illegal);
      if (illegal.step.action !== action || illegal.rule !== rule)
        throw new Error(`expected ${action} to break ${rule}, but found ${report}`);
      return report;
    },
  };
}

let lastRecording: Promise<unknown> = Promise.resolve();

/** One run at a time, because a planted bug may patch a class. */
function record(plan: Plan, bug?: ReplicaOverrides): Promise<RecordedRun> {
  const recording = lastRecording.then(() => recordRun(plan, bug));
  lastRecording = recording.catch(() => undefined);
  return recording;
}
