/** The handlers that the explorer runs against an outside system, and what may happen to each. */
import type { Deployment } from '../deployment.js';
import { type Bounds, type Search, searchSchedules, type Shard } from '../search.js';
import { EffectTrial, type Intervention } from './effect-trial.js';
import {
  added,
  all,
  audit,
  bug,
  caught,
  cause,
  child,
  compensated,
  deadline,
  type Handler,
  onFailure,
  patched,
  pause,
  plainChild,
  promiseAll,
  sequence,
  undo,
  unprotected,
} from './handlers.js';

export interface EffectScope {
  readonly name: string;
  readonly handler: Handler;
  readonly interventions: readonly Intervention[];
  readonly bounds: Bounds;
  /** Those of the job. Default: 5. */
  readonly attempts?: number;
  /** False if the compensations leave out `undoes`. Default: true. */
  readonly declares?: boolean;
}

function scope(
  name: string,
  handler: Handler,
  interventions: readonly Intervention[],
  { intervention = 1, failure = 0, order = 0 },
): EffectScope {
  const bounds = { intervention, failure, order, total: intervention + failure + order };
  return { name, handler, interventions, bounds };
}

const KIT = cause('kit');
const FEE = cause('fee');
const SAGA = compensated(['kit'], sequence(KIT, pause));
/** Its compensation needs the result of the step, so the `try` block begins after that. */
const SAGA_WITH_RESULT = sequence(KIT, compensated(['kit'], pause));
const both = (body: Handler): Handler => compensated(['kit', 'fee'], sequence(body, pause));

const SINGLE_REFUND = undo('fee', { attempts: 1 });
const PAID_BY_CHILD = onFailure(undo('fee', { cause: 'payment' }), child('payment', FEE, { effect: 'fee' }));

/** Each of these runs with and without `undoes`. */
const REPAIRS: readonly EffectScope[] = [
  scope('a compensation that fails too', onFailure(SINGLE_REFUND, FEE), ['restart'], { failure: 2 }),
  scope('an unrelated step after a failure', onFailure(audit, FEE), ['follow', 'restart'], { failure: 1 }),
  scope('a child that its parent undoes', PAID_BY_CHILD, ['follow'], { failure: 1 }),
  scope('a step that another branch undoes', all(FEE, compensated(['fee'], pause)), ['follow'], {
    failure: 1,
  }),
  scope('a nested step', compensated(['fee'], cause('fee', { isNested: true })), ['follow'], { failure: 1 }),
  scope('a missed deadline', compensated(['fee'], sequence(FEE, deadline)), ['follow'], {}),
  scope('a corrected bug', compensated(['fee'], sequence(FEE, bug, KIT)), ['correct'], {}),
];

export const EFFECT_SCOPES: readonly EffectScope[] = [
  scope('a canceled step', SAGA_WITH_RESULT, ['cancel'], {}),
  scope('lost responses', SAGA_WITH_RESULT, ['cancel'], { failure: 2 }),
  scope('a failed compensation', SAGA, ['cancel'], { failure: 2 }),
  scope('a skipped compensation', sequence(KIT, unprotected('kit', pause)), ['cancel'], {}),
  scope('a worker that dies', SAGA_WITH_RESULT, ['cancel', 'crash'], { intervention: 2 }),
  scope('the last step', compensated(['kit'], KIT), ['cancel'], {}),
  scope('branches', both(all(KIT, FEE)), ['cancel'], { failure: 1 }),
  scope('steps in Promise.all', both(promiseAll(KIT, FEE)), [], { failure: 2, order: 1 }),
  scope('a child in Promise.all', both(promiseAll(child('depot', KIT), FEE)), [], { failure: 1, order: 1 }),
  scope('a compensation that waits for a child', both(promiseAll(child('depot', KIT), FEE)), [], {
    failure: 2,
  }),
  scope('a saga in a child', compensated(['kit'], sequence(child('depot', SAGA), pause)), ['cancel'], {
    failure: 1,
  }),
  scope('a repair', both(sequence(KIT, FEE)), ['repair'], { intervention: 2, failure: 1 }),
  scope('a restart after a compensation', both(sequence(KIT, FEE)), ['restart'], { failure: 1 }),
  scope('a restart after a failed compensation', SAGA, ['restart'], { failure: 2 }),
  scope('a restart without a compensation', FEE, ['restart'], { failure: 1 }),
  scope('a restart of branches', both(all(KIT, FEE)), ['restart'], { failure: 1 }),
  scope('a restart after a cancellation', SAGA, ['cancel', 'restart'], { intervention: 2, failure: 1 }),
  scope('a restart of a failed job that is canceled', SAGA, ['repair', 'restart'], {
    intervention: 2,
    failure: 1,
  }),
  scope('a child of work()', sequence(plainChild('kit'), compensated(['kit'], pause)), ['cancel'], {
    failure: 1,
  }),
  scope('a revived job', both(sequence(KIT, FEE)), ['cancel', 'revive'], { intervention: 2 }),
  scope('a failed job that is canceled', SAGA_WITH_RESULT, ['repair'], { failure: 1 }),
  {
    ...scope('a patch after the last attempt', patched('kit'), ['deploy', 'crash', 'retry'], {
      intervention: 3,
    }),
    attempts: 1,
  },
  ...REPAIRS,
  ...REPAIRS.map((each) => ({ ...each, name: `${each.name}, without undoes`, declares: false })),
  ...[
    scope(
      'a canceled step before an unrelated one',
      sequence(onFailure(audit, FEE), compensated(['fee'], pause)),
      ['cancel'],
      {
        failure: 1,
      },
    ),
    scope(
      'a caught compensation',
      sequence(FEE, onFailure(sequence(caught(SINGLE_REFUND), audit), pause)),
      ['cancel'],
      { failure: 1 },
    ),
    scope('a patch after a failure', patched('kit'), ['correct and restart'], { failure: 1 }),
    scope('a deletion', SAGA, ['cancel', 'delete'], { intervention: 2 }),
  ].map((each) => ({ ...each, declares: false })),
  scope(
    'a step that outlasts its timeout',
    compensated(['fee'], cause('fee', { isSlow: true })),
    ['cancel'],
    { order: 1 },
  ),
  scope('a patch', sequence(pause, patched('kit'), FEE), ['deploy'], { failure: 1 }),
  scope('a restore', sequence(FEE, child('depot', child('courier', KIT), { id: 'kit-1' })), ['restore'], {
    intervention: 2,
  }),
  scope('a restore before a transaction', sequence(FEE, added('depot', KIT), pause), ['restore'], {
    intervention: 2,
  }),
];

/** `more` adds to each bound. */
export function searchEffects(
  deployment: Deployment,
  { name, handler, interventions, bounds, attempts = 5, declares = true }: EffectScope,
  more: Partial<Bounds> = {},
  shard?: Shard,
): Search {
  const sum = (kind: keyof Bounds): number => bounds[kind] + (more[kind] ?? 0);
  return searchSchedules(
    name,
    { intervention: sum('intervention'), failure: sum('failure'), order: sum('order'), total: sum('total') },
    (choose) => new EffectTrial(deployment, interventions, declares).run(handler, attempts, choose),
    shard,
  );
}
