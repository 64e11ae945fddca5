/** The runs of TLC on the specification alone: each scope with all rules, and each rule switched off (SPECIFICATION.md). */
import type { Check } from './check.js';
import { runTlc, type TlcResult, type TlcRun } from './tlc.js';

/** The scopes of spec/Scopes.tla. Those named `exactly-once` are of the module ExactlyOnce. */
const SMALL_SCOPES: readonly string[] = [
  'readmission',
  'readmission-election',
  'acceptor-crashes',
  'witness',
  'bootstrap',
  'two-leaders',
  'three-leaders',
  'leader-crashes',
  'pipeline',
  'pages',
  'flexible-quorums',
  'reads',
  'lost-disk',
  'new-voters',
  'new-voters-reads',
  'new-quorums',
  'purge',
  'snapshots',
  'witness-and-learner',
  'witness-joins',
  'witness-joins-pipeline',
  'witness-joins-learner',
  'exactly-once',
];
const LARGE_SCOPES: readonly string[] = [
  'three-leaders-connected',
  'two-crashing',
  'pipeline-pages',
  'five-voters',
  'reads-connected',
  'witness-and-leaders',
  'exactly-once-large',
];
/** These are too large to search, so TLC follows random behaviors. */
const SIMULATED_SCOPES: readonly string[] = ['everything'];
export const SCOPES = [...SMALL_SCOPES, ...LARGE_SCOPES, ...SIMULATED_SCOPES];
const SIMULATED_BEHAVIORS = 1_000;
const SIMULATED_STEPS_MAX = 150;

/** For each rule, a scope in which it is needed, and the property that is violated without it. */
export const COUNTEREXAMPLES: readonly (readonly [rule: string, scope: string, property: string])[] = [
  ['S1-prepare', 'leader-crashes', 'Agreement'],
  ['S1-promise', 'acceptor-crashes', 'Agreement'],
  ['S1-accepted', 'acceptor-crashes', 'Agreement'],
  ['S2-new-ballot', 'leader-crashes', 'Agreement'],
  ['S2-prepare', 'two-leaders', 'Agreement'],
  ['S2-accept', 'two-leaders', 'Agreement'],
  ['S2-raise', 'three-leaders', 'Agreement'],
  ['S3-free', 'two-leaders', 'Agreement'],
  ['S3-highest', 'three-leaders', 'Agreement'],
  ['S3-chosen', 'two-leaders', 'Agreement'],
  ['S3-pages', 'pages', 'Agreement'],
  ['S3-keep-chosen', 'two-leaders', 'Agreement'],
  ['S4-one-value', 'leader-crashes', 'Agreement'],
  ['S4-announced', 'two-leaders', 'Agreement'],
  ['S4-same-ballot', 'two-leaders', 'Agreement'],
  ['S4-step-down', 'two-leaders', 'Agreement'],
  ['S4-fetch', 'two-leaders', 'Agreement'],
  ['S5-quorum', 'two-leaders', 'Agreement'],
  ['S5-intersection', 'flexible-quorums', 'Agreement'],
  ['S5-incarnation', 'lost-disk', 'Agreement'],
  ['S6', 'exactly-once', 'TakesEffectOnce'],
  ['S7-index', 'reads', 'LinearizableReads'],
  ['S7-promises', 'reads', 'LinearizableReads'],
  ['S7-round', 'reads', 'LinearizableReads'],
  ['S7-new-round', 'reads', 'LinearizableReads'],
  ['S7-answer', 'reads', 'LinearizableReads'],
  ['S8-stored-result', 'exactly-once', 'TakesEffectOnce'],
  ['S8-superseded', 'exactly-once', 'TakesEffectOnce'],
  ['S8-cluster-time', 'exactly-once', 'TakesEffectOnce'],
  ['S9-state', 'snapshots', 'Durability'],
  ['S9-alpha', 'witness-joins-pipeline', 'Durability'],
  ['S9-snapshot', 'snapshots', 'Durability'],
  ['S10', 'snapshots', 'Durability'],
  ['S11-window', 'new-voters', 'Agreement'],
  ['S11-promises', 'new-voters', 'Agreement'],
  ['S11-bootstrap', 'bootstrap', 'Agreement'],
  ['M1', 'new-quorums', 'Durability'],
  ['W1', 'witness', 'Durability'],
  ['W1-all-voters', 'witness', 'Durability'],
  ['W1-cap', 'witness-joins-pipeline', 'Durability'],
  ['W2-truncated', 'witness', 'Durability'],
  ['W2-installed', 'witness-and-learner', 'Durability'],
  ['W2-alpha', 'witness-joins-learner', 'Durability'],
  ['W3', 'witness-joins', 'Durability'],
  ['E3', 'purge', 'Durability'],
];

/** What decides the verdicts of these checks, apart from spec/ and TLC (checked-digest.ts). */
export const MODEL_CHECK_SETTINGS = {
  scopes: SCOPES.map((scope) => tlcRunOf(scope, '')),
  simulation: [SIMULATED_SCOPES, SIMULATED_BEHAVIORS, SIMULATED_STEPS_MAX],
  counterexamples: COUNTEREXAMPLES,
};

export function modelChecks(isFullSize: boolean): Check[] {
  return [
    ...(isFullSize ? [...SIMULATED_SCOPES, ...LARGE_SCOPES].map(scopeCheck) : []),
    ...SMALL_SCOPES.map(scopeCheck),
    ...COUNTEREXAMPLES.map(([rule, scope, property]) => counterexampleCheck(rule, scope, property)),
  ];
}

export function scopeCheck(scope: string): Check {
  if (SIMULATED_SCOPES.includes(scope)) return simulationCheck(scope);
  return {
    name: `scope ${scope}`,
    run: async () => `${statesOf(await runTlc(tlcRunOf(scope, '')))} states`,
  };
}

function simulationCheck(scope: string): Check {
  const flags = [
    '-simulate',
    `num=${SIMULATED_BEHAVIORS}`,
    '-depth',
    String(SIMULATED_STEPS_MAX),
    '-seed',
    '1',
  ];
  return {
    name: `simulation of scope ${scope}`,
    run: async () => `${statesOf(await runTlc({ ...tlcRunOf(scope, ''), flags }))} states`,
  };
}

/** `onFound` receives the output of TLC, which lists the states of the counterexample. */
export function counterexampleCheck(
  rule: string,
  scope: string,
  property: string,
  onFound?: (output: string) => void,
): Check {
  return {
    name: `without ${rule}`,
    async run() {
      const { output, violated } = await runTlc(tlcRunOf(scope, rule));
      if (violated !== property)
        throw new Error(
          `expected a violation of ${property} in scope ${scope}, but found ${violated ?? 'none'}`,
        );
      onFound?.(output.slice(output.search(/^Error:/m)));
      return `${property} is violated after ${(output.match(/^State \d+:/gm) ?? []).length - 1} steps`;
    },
  };
}

function tlcRunOf(scope: string, rule: string): TlcRun {
  const isLarge = !SMALL_SCOPES.includes(scope);
  if (!scope.startsWith('exactly-once'))
    return { module: 'Model', constants: { ScopeName: scope, DisabledRule: rule }, isLarge };
  return { module: 'ExactlyOnce', constants: { LastSlot: isLarge ? 4 : 3, DisabledRule: rule }, isLarge };
}

/** @throws Error if a property is violated, or a situation that the scope expects has not occurred */
function statesOf({ output, violated, distinctStates }: TlcResult): string {
  if (violated !== undefined) throw new Error(output.slice(output.search(/^Error:/m)));
  for (const [, situation] of output.matchAll(/^<<"expected", (".+")>>/gm))
    if (!output.includes(`<<"reached", ${situation}>>`))
      throw new Error(`no state is reached in which ${situation}`);
  return distinctStates.toLocaleString('en-US');
}
