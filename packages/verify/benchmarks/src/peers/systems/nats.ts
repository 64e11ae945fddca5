/** NATS JetStream with file storage, which by default syncs every two minutes. */
import { writeFileSync } from 'node:fs';
import path from 'node:path';
import { fetchJson, isHealthy } from '../../harness/probes.js';
import { missingFromPath } from '../../harness/programs.js';
import type { System } from '../../harness/system.js';

interface RaftGroup {
  readonly leader?: string;
}

interface JetStreamStatus {
  readonly account_details?: readonly {
    readonly stream_detail?: readonly { readonly cluster?: RaftGroup }[];
  }[];
  readonly meta_cluster?: RaftGroup;
}

export const nats: System = {
  name: 'nats',
  client: 'nats',
  synced: 'not before a write is acknowledged (sync_interval is 2 min)',
  size: 3,
  isResizable: false,
  missingPrograms: () => missingFromPath('nats-server', 'nats-server, in /usr/sbin'),
  version: async (sandbox) => /v(\d\S+)/.exec(await sandbox.run('nats-server', ['--version']))?.[1],

  configure({ id, directory, address, ports }, members) {
    const file = path.join(directory, 'nats.conf');
    const routes = members.map((each) => `"nats://127.0.0.1:${each.ports.peer}"`).join(', ');
    const lines = [
      `server_name: m${id}`,
      `listen: "${address}"`,
      `http: "127.0.0.1:${ports.extra}"`,
      `jetstream { store_dir: "${directory}/data" }`,
      `cluster { name: peers, listen: "127.0.0.1:${ports.peer}", routes: [ ${routes} ] }`,
      `logfile: "${directory}/nats.log"`,
    ];
    writeFileSync(file, `${lines.join('\n')}\n`);
    return { command: 'nats-server', args: ['-c', file] };
  },

  isReady: ({ ports }) => isHealthy(`http://127.0.0.1:${ports.extra}/healthz`),

  /** The leader of the bucket's stream once it exists, and the metadata leader before that. */
  async findLeader(members) {
    const url = `http://127.0.0.1:${members[0]?.ports.extra}/jsz?accounts=true&streams=true`;
    const status = await fetchJson<JetStreamStatus>(url);
    const [stream] = (status.account_details ?? []).flatMap((account) => account.stream_detail ?? []);
    const name = (stream?.cluster ?? status.meta_cluster)?.leader;
    return members.find(({ id }) => `m${id}` === name);
  },
};
