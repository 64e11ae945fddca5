/** The simulator scenario for groups and workflows (WORKFLOWS.md). scenario.ts describes its fields. */
import { liveness } from '../checkers/violation.js';
import { drawWorkflows } from '../plan/generate-workflows.js';
import { Random } from '../run/random.js';
import { crashes, defaultTiming, firstThree, type Scenario } from './scenario.js';

export const WORKFLOW_SCENARIOS: readonly Scenario[] = [
  {
    name: 'workflows',
    title: 'grouped jobs sleep, wait for signals and call children, while workers die and replicas crash',
    shape: (plan) => ({
      ...defaultTiming(plan),
      operations: drawWorkflows(new Random(plan.seed, 'workflows'), plan, 1),
    }),
    dataOperationScale: 1,
    faults: firstThree(crashes('some', null)),
    expect: ({ workflows }) => {
      if (!workflows.hasDeliveries) throw liveness('workflows', 'no worker received a job');
    },
  },
];
