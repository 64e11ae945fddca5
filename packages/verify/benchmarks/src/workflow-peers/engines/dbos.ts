/** DBOS on one PostgreSQL server, which syncs every commit. */
import { chmodSync, existsSync, readdirSync } from 'node:fs';
import path from 'node:path';
import type { CommandLine } from '../../harness/sandbox.js';
import { requireWorkflowEngine } from '../../harness/third-party.js';
import { waitFor } from '../../harness/wait.js';
import { type Engine, runWorkflow, type WorkflowInput } from '../engine.js';

interface Dbos {
  registerWorkflow<Run>(run: Run, options: { name: string }): Run;
  runStep(task: () => Promise<number>, options: { name: string }): Promise<number>;
  setConfig(config: object): void;
  launch(): Promise<void>;
}

/** Debian installs each major version in a folder of its own. */
const VERSIONS_DIRECTORY = '/usr/lib/postgresql';
const IS_ROOT = process.getuid?.() === 0;

/** PostgreSQL refuses to run as root. */
function postgresCommand(program: string, ...args: string[]): CommandLine {
  const newest = Math.max(...readdirSync(VERSIONS_DIRECTORY).map(Number));
  const command = path.join(VERSIONS_DIRECTORY, String(newest), 'bin', program);
  if (!IS_ROOT) return { command, args };
  return {
    command: 'setpriv',
    args: ['--reuid=postgres', '--regid=postgres', '--clear-groups', command, ...args],
  };
}

export const dbosEngine: Engine = {
  problem: () =>
    existsSync(VERSIONS_DIRECTORY) ? undefined : 'PostgreSQL is not installed (Debian: postgresql)',

  async startServer(sandbox, directory) {
    const run = ({ command, args }: CommandLine): Promise<string> => sandbox.run(command, args);
    const port = await sandbox.freePort();
    const data = path.join(directory, 'data');
    if (IS_ROOT) {
      chmodSync(sandbox.root, 0o711);
      await sandbox.run('chown', ['postgres', directory]);
    }
    await run(postgresCommand('initdb', '-D', data, '--auth=trust', '--username=postgres'));
    const address = ['-h', '127.0.0.1', '-p', String(port)];
    sandbox.spawnServer(postgresCommand('postgres', '-D', data, '-k', directory, ...address), directory);
    await waitFor('PostgreSQL to be ready', () => run(postgresCommand('pg_isready', ...address)));
    return [port];
  },

  async serve([port]) {
    const { DBOS } = requireWorkflowEngine('@dbos-inc/dbos-sdk') as { DBOS: Dbos };
    const child = DBOS.registerWorkflow(async () => 1, { name: 'child' });
    const workflow = DBOS.registerWorkflow(
      (input: WorkflowInput) =>
        runWorkflow(
          {
            step: (name, task) => DBOS.runStep(task, { name }),
            child: () => child(),
            join: (children) => Promise.all(children),
          },
          input,
        ),
      { name: 'workflow' },
    );
    DBOS.setConfig({
      name: 'benchmark',
      // A large fan-out waits for long for a connection of the pool.
      systemDatabaseUrl: `postgresql://postgres@127.0.0.1:${port}/benchmark?connect_timeout=60`,
      logLevel: 'error',
      runAdminServer: false,
    });
    await DBOS.launch();
    return workflow;
  },
};
