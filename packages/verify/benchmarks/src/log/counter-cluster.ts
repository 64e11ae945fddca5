/** Starts three members of a replicated counter, and drives the one that leads (member.ts). */
import { fileURLToPath } from 'node:url';
import { fetchJson } from '../harness/probes.js';
import type { CommandLine, Sandbox } from '../harness/sandbox.js';
import { waitFor } from '../harness/wait.js';

export const KVD_LOG: CommandLine = {
  command: process.execPath,
  args: [fileURLToPath(new URL('./member.js', import.meta.url))],
};

export interface CounterMember {
  readonly url: string;
  readonly directory: string;
}

/** Returns the leader. */
export async function startCounter({ command, args }: CommandLine, sandbox: Sandbox): Promise<CounterMember> {
  const ids = ['1', '2', '3'];
  const peers: string[] = [];
  for (const id of ids) peers.push(`${id}=127.0.0.1:${await sandbox.freePort()}`);
  const members: CounterMember[] = [];
  for (const id of ids) {
    const port = await sandbox.freePort();
    const directory = sandbox.makeDirectory(id);
    sandbox.spawnServer({ command, args: [...args, id, peers.join(), String(port)] }, directory);
    members.push({ url: `http://127.0.0.1:${port}`, directory });
  }
  return waitFor('a leader', async () => {
    const leads = await Promise.all(members.map(({ url }) => fetchJson<boolean>(`${url}/leads`)));
    return members[leads.indexOf(true)];
  });
}

/** Returns how many commands were applied. */
export function runLoad({ url }: CounterMember, inFlight: number, seconds: number): Promise<number> {
  return fetchJson(`${url}/load?inFlight=${inFlight}&seconds=${seconds}`, { signal: null });
}
