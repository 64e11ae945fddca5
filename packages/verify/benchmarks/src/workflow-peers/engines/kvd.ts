/** One replica of kvd, and workers for the workflows and their children. */
import { connect } from '@kvd/client';
import { allocateMembers, Cluster } from '../../harness/cluster.js';
import { kvd } from '../../harness/kvd-system.js';
import { type Engine, runWorkflow, type WorkflowInput } from '../engine.js';

const CONCURRENCY = 64;

export const kvdEngine: Engine = {
  problem: () => undefined,

  async startServer(sandbox, directory) {
    const members = await allocateMembers(sandbox, 'kvd', 1);
    await new Cluster(sandbox, kvd, directory, members).start(members);
    return members.map(({ ports }) => ports.client);
  },

  async serve([port]) {
    const client = await connect({ endpoints: [`127.0.0.1:${port}`], timeoutMs: 60_000 });
    const workflows = client.queue<WorkflowInput>('workflows');
    client.queue('children').workflow(() => 1, { concurrency: CONCURRENCY });
    workflows.workflow(
      (job) =>
        runWorkflow(
          {
            step: (name, task) => job.step(name, task),
            child: (name) => job.call(name, 'children'),
            join: (children) => Promise.all(children),
          },
          job.data,
        ),
      { structured: true, concurrency: CONCURRENCY },
    );
    return async (input) => workflows.result((await workflows.add(input)).id);
  },
};
