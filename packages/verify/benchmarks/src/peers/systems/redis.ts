/** A single, unreplicated Redis process that syncs its log before every response. */
import { sendLine } from '../../harness/probes.js';
import { missingFromPath, toFlags } from '../../harness/programs.js';
import type { System } from '../../harness/system.js';

export const redis: System = {
  name: 'redis',
  client: 'redis',
  synced: 'every acknowledged write, in one unreplicated process (appendfsync always)',
  size: 1,
  isResizable: false,
  missingPrograms: () => missingFromPath('redis-server', 'redis-server'),
  version: async (sandbox) => /v=(\S+)/.exec(await sandbox.run('redis-server', ['--version']))?.[1],

  configure({ directory, ports }) {
    const persistence = { dir: directory, appendonly: 'yes', appendfsync: 'always', save: '' };
    return {
      command: 'redis-server',
      args: toFlags({ port: ports.client, bind: '127.0.0.1', ...persistence }),
    };
  },

  isReady: async ({ ports }) => (await sendLine(ports.client, 'PING\r\n', '\r\n')).startsWith('+PONG'),
  findLeader: async ([only]) => only,
};
