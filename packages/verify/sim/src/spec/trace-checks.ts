/** Runs of the real code that the specification must allow, and planted bugs that it must reject. */
import { PLANTED_BUGS } from '../bugs/index.js';
import { Pins } from '../bugs/pins.js';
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

/** Each bug, and the action and the rule at which TLC must stop. */
export const REJECTED_BUGS: readonly (readonly [bug: string, action: string, rule: string])[] = [
  ['small-quorum-odd', 'LearnFromVotes', 'S5-quorum'],
  ['small-quorum-even', 'LearnFromVotes', 'S5-quorum'],
  ['lowest-ballot', 'ProposeFilling', 'S3-highest'],
  ['foreign-chosen-through', 'LearnFromLeader', 'S4-same-ballot'],
  ['reused-ballot', 'Campaign', 'S2-new-ballot'],
  ['wiped-vote', 'LearnFromVotes', 'S5-quorum'],
  ['double-vote', 'LearnFromVotes', 'S5-quorum'],
  ['read-without-round', 'ServeRead', 'S7-round'],
  ['read-before-own-slot', 'ServeRead', 'S7-promises'],
  ['accept-below-promise', 'OnAccept', 'S2-accept'],
  ['promise-hides-entries', 'SentPromise', 'S3'],
  ['first-page-is-all', 'ProposeNew', 'S3-free'],
  ['answer-before-sync', 'SentPrepare', 'S1-prepare'],
  ['forgotten-promise', 'Recovered', 'S1'],
  ['long-cut', 'Sync', 'S9'],
  ['in-force-at-once', 'LearnFromVotes', 'S5-quorum'],
  ['old-quorum', 'LearnFromVotes', 'S5-quorum'],
  ['old-incarnation-counts', 'LearnFromVotes', 'S5-quorum'],
  ['removed-votes', 'LearnFromVotes', 'S5-quorum'],
  ['unasked-voters', 'ProposeFilling', 'S3-highest'],
  ['witness-cuts-too-far', 'Truncate', 'W1'],
  ['witness-skips-too-far', 'OfferSkip', 'W2-truncated'],
  ['witness-skips-installed', 'OfferSkip', 'W2-installed'],
  ['purge-cuts-too-far', 'Purge', 'W1'],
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

export function bugCheck(name: string, action: string, rule: string): Check {
  return {
    name: `planted bug ${name}`,
    async run() {
      const bug = PLANTED_BUGS.find((each) => each.name === name);
      if (bug === undefined) throw new Error('there is no such bug');
      return new Pins('traces').expose({
        name,
        search: { count: 200 },
        expected: new RegExp(`^${action} breaks ${rule}: `),
        async run(seed) {
          const plan = planOf(seed, bug.replicas ?? null, bug.scenario ?? null);
          const { illegal } = await validateTrace(await record(plan, bug));
          return illegal && `${illegal.step.action} breaks ${illegal.rule}: ${describeIllegalStep(illegal)}`;
        },
      });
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
