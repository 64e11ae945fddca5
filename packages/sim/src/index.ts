/**
 * @kvd/sim: a deterministic simulator of whole clusters. It is private; tests, the playground and bin/kvd-sim use it.
 *
 * - command/: the command kvd-sim, which runs seeds, shows progress and shrinks failures
 * - plan/: what a seed decides, as data, and how it is drawn
 * - scenarios/: plans for one situation each, and what must come of it
 * - run/: one run: its world, clock, random numbers and journal
 * - machine/: a machine with a disk and a process of the product
 * - network/: connections between replicas, and from clients to replicas
 * - workload/: clients, watchers, lock holders, and the operator of the cluster
 * - faults/: injects the faults of a plan, within what the cluster survives
 * - judges/: the rules that every run has to keep
 * - reference/: a plain model of the data, which the judges compare with
 * - bugs/: bugs that are planted to test the judges
 */
export { withRules } from './bugs/broken-cores.js';
export { type Bug, wrap } from './bugs/bug.js';
export { hunt, PLANTED_BUGS } from './bugs/index.js';
export { ONCE_REAL_BUGS } from './bugs/once-real.js';
export { runSeeds } from './command/campaign.js';
export { EXIT, main } from './command/main.js';
export { lessonPlan } from './lessons/stage.js';
export { ShownDisks, valueText } from './lessons/shown-disks.js';
export type { Host } from './machine/host.js';
export type { Parts } from './parts.js';
export { simulate, World } from './run/world.js';
export { planOf, SCENARIOS } from './scenarios/index.js';
