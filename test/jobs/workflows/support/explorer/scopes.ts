/** The scopes that the explorer enumerates, and how a test reports them. A smaller program gets more deviations. */
import t from 'tap';
import { Deployment } from './deployment.js';
import { FULL_GRAMMAR, type Grammar, type Program, programsOf, STEP } from './programs.js';
import { type Bounds, type Scope, type Search, searchAll } from './search.js';

// Jobs fail on purpose. Their warnings are noise, and their stack traces take time.
process.removeAllListeners('warning');
Error.stackTraceLimit = 1;

const CHILD = { type: 'child', hasId: true } as const;
const STEPS: Grammar = { leaves: [STEP], wrappers: [], combinators: ['sequence', 'all'] };
const WRAPPED_STEPS: Grammar = { ...FULL_GRAMMAR, leaves: [STEP], combinators: [] };
const STEPS_AND_CHILDREN: Grammar = { ...FULL_GRAMMAR, leaves: [STEP, CHILD] };

function scope(what: string, programs: readonly Program[], bounds: Bounds): Scope {
  return { name: `${what}, within ${JSON.stringify(bounds)}`, programs, bounds };
}

function upTo(total: number, limits: Partial<Bounds> = {}): Bounds {
  return { total, intervention: total, failure: total, order: total, ...limits };
}

const fork = (type: 'sequence' | 'all' | 'race', ...parts: Program[]): Program => ({ type, parts });
const around = (type: 'saga' | 'hold' | 'audited', body: Program): Program => ({ type, body });
const workflow = (body: Program): Program => ({ ...CHILD, body });
const SAGA = around('saga', STEP);
const SLEEP: Program = { type: 'sleep' };
const PATCH: Program = { type: 'patch' };
const SIGNAL: Program = { type: 'signal' };
const FAILURE_AND_EVENT = upTo(2, { intervention: 1, failure: 1, order: 0 });
const NESTED_POOLS = fork('all', fork('all', STEP, STEP), fork('sequence', STEP, STEP));

export const SMALL_SCOPES: readonly Scope[] = [
  scope('a step and then a child', [fork('sequence', STEP, CHILD)], upTo(2, { intervention: 1, order: 0 })),
  scope('a child and then a step', [fork('sequence', CHILD, STEP)], FAILURE_AND_EVENT),
  scope('one call', programsOf(FULL_GRAMMAR, 1), upTo(2)),
  scope('a step', [STEP], upTo(3, { failure: 0 })),
  scope('an interruptible step', [{ type: 'step', interruptible: true }], upTo(2)),
  scope('a saga', [SAGA], upTo(2, { intervention: 0 })),
  scope('two steps or children', programsOf(STEPS_AND_CHILDREN, 2), upTo(1)),
  scope('a step in two sagas or workflows', programsOf(WRAPPED_STEPS, 3), upTo(1, { intervention: 0 })),
  scope('nested pools', [NESTED_POOLS], upTo(2, { intervention: 0, failure: 1, order: 1 })),
  scope('a deadline and a child', [fork('race', SLEEP, CHILD)], FAILURE_AND_EVENT),
  scope('a race of two steps', [fork('race', STEP, STEP)], FAILURE_AND_EVENT),
  scope('a signal and a step', [fork('race', SIGNAL, STEP)], FAILURE_AND_EVENT),
  scope('a step and then finish()', [fork('sequence', STEP, { type: 'finish' })], upTo(1)),
  scope('a step that is held or audited', [around('hold', STEP), around('audited', STEP)], FAILURE_AND_EVENT),
  scope(
    'a compensation in a child',
    [fork('all', workflow(around('saga', SIGNAL)), SLEEP)],
    FAILURE_AND_EVENT,
  ),
  scope('two versions of a handler', [fork('sequence', PATCH, SLEEP)], upTo(2, { failure: 0, order: 0 })),
];

/** The large scopes have two test files, which can run in parallel. */
export const DEEP_SCOPES: readonly Scope[] = [
  scope(
    'a step, a transaction or a child',
    [STEP, { type: 'transaction' }, CHILD],
    upTo(3, { failure: 1, order: 0 }),
  ),
  scope('a child workflow', [{ ...CHILD, body: STEP }], upTo(3, { intervention: 2, failure: 1, order: 0 })),
  scope(
    'two versions of a child',
    [around('saga', workflow(fork('sequence', PATCH, STEP)))],
    upTo(3, { intervention: 2, failure: 1, order: 0 }),
  ),
  scope(
    'a patch before a step',
    [fork('sequence', PATCH, STEP)],
    upTo(3, { intervention: 3, failure: 0, order: 0 }),
  ),
  scope('nested sagas', [around('saga', SAGA)], upTo(4, { intervention: 1, failure: 3, order: 0 })),
  scope(
    'compensations in a child and its parent',
    [around('hold', workflow(around('hold', STEP))), around('saga', workflow(SAGA))],
    upTo(3, { intervention: 1, failure: 2, order: 0 }),
  ),
];

export const WIDE_SCOPES: readonly Scope[] = [
  scope('two calls', programsOf(FULL_GRAMMAR, 2), upTo(1)),
  scope(
    'two steps or children',
    programsOf(STEPS_AND_CHILDREN, 2),
    upTo(2, { intervention: 1, failure: 1, order: 0 }),
  ),
  scope('a step in two sagas or workflows', programsOf(WRAPPED_STEPS, 3), upTo(1)),
  scope('four steps', programsOf(STEPS, 4), upTo(2, { intervention: 0, failure: 1, order: 1 })),
];

/** Prints the first schedule that breaks a rule. */
export function testSearch(name: string, search: (deployment: Deployment) => Search, replays = false): void {
  void t.test(`the rules hold for ${name}`, async (t) => {
    const deployment = new Deployment(replays);
    t.teardown(() => deployment.close());
    let trials = 0;
    for await (const finding of search(deployment)) {
      trials += 1;
      if (finding === undefined) continue;
      const { violation, program, trace } = finding;
      return void t.fail(`rule ${violation.rule}: ${violation.message}`, { program, trace });
    }
    console.log(`${trials} schedules of ${name}`);
    t.ok(trials > 0);
  });
}

export function testScopes(scopes: readonly Scope[]): void {
  for (const each of scopes) testSearch(each.name, (deployment) => searchAll(deployment, each));
}
