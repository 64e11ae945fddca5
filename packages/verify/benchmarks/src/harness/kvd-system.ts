/** How the benchmarks start and probe kvd, as built in this checkout. */
import { readFile } from 'node:fs/promises';
import path from 'node:path';
import { fileURLToPath } from 'node:url';
import { fetchJson, isHealthy } from './probes.js';
import { toFlags } from './programs.js';
import type { System } from './system.js';

const ROOT = fileURLToPath(new URL('../../../../..', import.meta.url));

export const KVD_BIN = path.join(ROOT, 'bin/kvd');

export const kvd: System = {
  name: 'kvd',
  client: '@kvd/client',
  synced: 'every acknowledged write, on a majority',
  size: 3,
  isResizable: true,
  missingPrograms: () => [],

  async version() {
    const manifest = JSON.parse(await readFile(path.join(ROOT, 'package.json'), 'utf8')) as {
      version: string;
    };
    return manifest.version;
  },

  configure(member, members) {
    const flags = {
      id: String(member.id),
      data: path.join(member.directory, 'data'),
      peers: members.map(({ id, address }) => `${id}=${address}`).join(','),
      // The address on which kvd serves its etcd-compatible API.
      etcd: `127.0.0.1:${member.ports.extra}`,
      'log-level': 'error',
    };
    return { command: process.execPath, args: [KVD_BIN, ...toFlags(flags)] };
  },

  isReady: ({ address }) => isHealthy(`http://${address}/readyz`),

  async findLeader(members) {
    for (const member of members) {
      const { role } = await fetchJson<{ role: string }>(`http://${member.address}/v1/status`);
      if (role === 'leader') return member;
    }
    return undefined;
  },
};
