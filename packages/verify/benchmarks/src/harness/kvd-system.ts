/** How the benchmarks start and probe kvd, as built in this checkout. */
import { readFile } from 'node:fs/promises';
import path from 'node:path';
import { fileURLToPath } from 'node:url';
import { type InitialMember, replicaFlags } from '@kvd/processes';
import { fetchJson, isHealthy } from './probes.js';
import { toFlags } from './programs.js';
import type { CommandLine } from './sandbox.js';
import type { Member, System } from './system.js';

const ROOT = fileURLToPath(new URL('../../../../..', import.meta.url));

const KVD_BIN = path.join(ROOT, 'bin/kvd');

export function kvdCommandLine(
  { id, directory }: Member,
  members: readonly InitialMember[],
  flags: readonly string[],
): CommandLine {
  const identity = replicaFlags(id, path.join(directory, 'data'), { type: 'bootstrap', members });
  return { command: process.execPath, args: [KVD_BIN, ...identity, ...flags] };
}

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
      // The address on which kvd serves its etcd-compatible API.
      etcd: `127.0.0.1:${member.ports.extra}`,
      'log-level': 'error',
    };
    return kvdCommandLine(member, members, toFlags(flags));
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
