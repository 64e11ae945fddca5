/** The simulator scenarios for groups and workflows (WORKFLOWS.md). scenario.ts describes their fields. */
import { liveness } from '../checkers/violation.js';
import { crash } from '../plan/fault-random.js';
import { drawClockStepMs, drawWorkflows } from '../plan/generate-workflows.js';
import { Random } from '../run/random.js';
import { crashes, defaultTiming, firstThree, type Scenario, spacedOut } from './scenario.js';

const WORKFLOWS: Scenario = {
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
};

const SLOWER_CLOCKS: Scenario = {
  ...WORKFLOWS,
  name: 'failover-to-slower-clock',
  title: "workflows run while leaders crash, and each new leader's clock is behind that of the last",
  shape: (plan) => ({ ...WORKFLOWS.shape?.(plan), failoverClockStepMs: drawClockStepMs(plan.seed) }),
  faults: spacedOut((random) => crash('leader', random.electionTimeouts(1, 3), 'some', null, 0)),
};

export const WORKFLOW_SCENARIOS: readonly Scenario[] = [WORKFLOWS, SLOWER_CLOCKS];
