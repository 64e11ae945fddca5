/** One Restate server, which syncs its log, and the HTTP/2 endpoint that it calls. */
import { connect, createServer } from 'node:http2';
import path from 'node:path';
import { json } from 'node:stream/consumers';
import { fetchText, isHealthy } from '../../harness/probes.js';
import { requireWorkflowEngine, WORKFLOW_ENGINES_DIRECTORY } from '../../harness/third-party.js';
import { waitFor } from '../../harness/wait.js';
import { type Engine, runWorkflow, type Submit, type WorkflowInput } from '../engine.js';

interface Context {
  run(name: string, task: () => Promise<number>): Promise<number>;
  serviceClient(service: object): { run(): Promise<number> };
}

interface Sdk {
  service(definition: {
    name: string;
    handlers: { run(context: Context, input: WorkflowInput): Promise<number> };
  }): object;
  createEndpointHandler(options: { services: object[]; logger: () => void }): () => void;
  RestatePromise: { all(promises: Promise<number>[]): Promise<number[]> };
}

const SERVER = path.join(
  WORKFLOW_ENGINES_DIRECTORY,
  'node_modules/@restatedev/restate-server-linux-x64/bin/restate-server',
);
const JSON_TYPE = { 'content-type': 'application/json' };

export const restateEngine: Engine = {
  problem() {
    if (process.platform !== 'linux' || process.arch !== 'x64')
      return 'its server is installed only on Linux x64';
    return undefined;
  },

  async startServer(sandbox, directory) {
    const node = await sandbox.freePort();
    const admin = await sandbox.freePort();
    const ingress = await sandbox.freePort();
    const variables = [
      'DO_NOT_TRACK=1',
      'RESTATE_DISABLE_TELEMETRY=true',
      'RESTATE_LOG_FILTER=error',
      'RESTATE_DEFAULT_NUM_PARTITIONS=2',
      'RESTATE_BIND_IP=127.0.0.1',
      'RESTATE_ADVERTISED_HOST=127.0.0.1',
      `RESTATE_BIND_ADDRESS=127.0.0.1:${node}`,
      `RESTATE_ADMIN__BIND_ADDRESS=127.0.0.1:${admin}`,
      `RESTATE_INGRESS__BIND_ADDRESS=127.0.0.1:${ingress}`,
    ];
    sandbox.spawnServer({ command: 'env', args: [...variables, SERVER, '--base-dir', directory] }, directory);
    await waitFor('Restate to be ready', () => isHealthy(`http://127.0.0.1:${admin}/health`));
    return [admin, ingress, await sandbox.freePort()];
  },

  async serve([admin, ingress, endpoint]) {
    const sdk = requireWorkflowEngine('@restatedev/restate-sdk') as Sdk;
    const child = sdk.service({ name: 'child', handlers: { run: async () => 1 } });
    const run = (context: Context, input: WorkflowInput): Promise<number> =>
      runWorkflow(
        {
          step: (name, task) => context.run(name, task),
          child: () => context.serviceClient(child).run(),
          join: (children) => sdk.RestatePromise.all(children),
        },
        input,
      );
    const services = [child, sdk.service({ name: 'parent', handlers: { run } })];
    createServer(sdk.createEndpointHandler({ services, logger: () => undefined })).listen(
      endpoint,
      '127.0.0.1',
    );
    const body = JSON.stringify({ uri: `http://127.0.0.1:${endpoint}` });
    await waitFor('Restate to register the services', () =>
      fetchText(`http://127.0.0.1:${admin}/deployments`, { method: 'POST', headers: JSON_TYPE, body }),
    );

    const session = connect(`http://127.0.0.1:${ingress}`);
    const submit: Submit = (input) => {
      const request = session.request({ ':method': 'POST', ':path': '/parent/run', ...JSON_TYPE });
      request.end(JSON.stringify(input));
      return json(request);
    };
    await waitFor('Restate to run a workflow', async () => (await submit({ shape: 'steps', size: 1 })) === 1);
    return submit;
  },
};
