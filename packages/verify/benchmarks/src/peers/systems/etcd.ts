/** etcd with its default settings. */
import { fetchJson } from '../../harness/probes.js';
import { missingFromPath, toFlags } from '../../harness/programs.js';
import type { System } from '../../harness/system.js';

interface EtcdStatus {
  readonly header: { readonly member_id: string };
  readonly leader?: string;
}

export const etcd: System = {
  name: 'etcd',
  client: 'etcd3',
  synced: 'every acknowledged write, on a majority',
  size: 3,
  isResizable: true,
  missingPrograms: () => missingFromPath('etcd', 'etcd-server'),
  version: async (sandbox) => /Version: (\S+)/.exec(await sandbox.run('etcd', ['--version']))?.[1],

  configure({ id, directory, address, ports }, members) {
    const flags = {
      name: `m${id}`,
      'data-dir': `${directory}/data`,
      'listen-client-urls': `http://${address}`,
      'advertise-client-urls': `http://${address}`,
      'listen-peer-urls': `http://127.0.0.1:${ports.peer}`,
      'initial-advertise-peer-urls': `http://127.0.0.1:${ports.peer}`,
      'initial-cluster': members.map((each) => `m${each.id}=http://127.0.0.1:${each.ports.peer}`).join(','),
      'log-level': 'error',
    };
    return { command: 'etcd', args: toFlags(flags) };
  },

  isReady: async ({ address }) =>
    (await fetchJson<{ health: string }>(`http://${address}/health`)).health === 'true',

  async findLeader(members) {
    for (const member of members) {
      const url = `http://${member.address}/v3/maintenance/status`;
      const { header, leader } = await fetchJson<EtcdStatus>(url, { method: 'POST', body: '{}' });
      if (leader !== undefined && leader === header.member_id) return member;
    }
    return undefined;
  },
};
