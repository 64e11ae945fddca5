/**
 * @kvd/sim: deterministic simulation testing of whole clusters. The package is private; tests, the playground and
 *   bin/kvd-sim use it.
 *
 * - command/: the kvd-sim command, which runs seeds, shows progress and shrinks failures
 * - plan/: the plan that a seed determines, as data, and its random generation
 * - scenarios/: plans for specific situations, with their expected outcomes
 * - run/: a single run: its world, virtual clock, random number generator and event log
 * - host/: a simulated machine with a disk and a kvd process
 * - network/: connections between replicas, and from clients to replicas
 * - workload/: clients, watchers, lock holders, and the cluster's operator
 * - faults/: fault injection, within the limits that the cluster tolerates
 * - checkers/: the invariant checkers, which every run must satisfy
 * - reference/: a simple reference model of the data, which the checkers compare against
 * - bugs/: planted bugs (deliberate defects), which test the checkers
 * - application/: runs a user's state machine instead of kvd's. simulate.ts is its public entry, `kvd/log/test`
 * - spec/: `npm run spec`, which checks the TLA+ specification and validates runs against it
 */
export type { Application, ProcessStart } from './application/application.js';
export { runRestoredDirectories } from './application/restored-directories.js';
export { runApplication } from './application/run-application.js';
export { withCore, withRules } from './bugs/broken-cores.js';
export type { Bug } from './bugs/bug.js';
export { overrideProperty, wrap } from './bugs/patch.js';
export { PLANTED_BUGS, requireCalls, runWithBug } from './bugs/index.js';
export { REGRESSION_BUGS } from './bugs/regression-bugs.js';
export { isAcceptedBy, type QuorumSizes, quorumsOf } from './checkers/configurations.js';
export { runSeeds } from './command/seed-runner.js';
export { EXIT, main } from './command/main.js';
export { lessonPlan } from './lessons/stage.js';
export { DiskViews, valueText } from './lessons/disk-view.js';
export type { Host } from './host/host.js';
export type { ReplicaOverrides } from './overrides.js';
export { EXTENDED_SEEDS_FROM } from './plan/generate-sites.js';
export { simulate, World } from './run/world.js';
export { planOf, SCENARIOS } from './scenarios/index.js';
