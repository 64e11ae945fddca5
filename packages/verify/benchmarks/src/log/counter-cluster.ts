/** Starts three members of a replicated counter, and drives the one that leads (member.ts). */
import { fileURLToPath } from 'node:url';
import { fetchJson } from '../harness/probes.js';
import type { CommandLine, Sandbox } from '../harness/sandbox.js';
import { waitFor } from '../harness/wait.js';

const program = (file: string, ...args: string[]): CommandLine => ({
  command: process.execPath,
  args: [fileURLToPath(new URL(file, import.meta.url)), ...args],
});

export const KVD_LOG = program('./member.js');
export const FLOOR = program('./floor-member.js');
export const bankMember = (kind: string): CommandLine => program('./bank-member.js', kind);

export interface CounterMember {
  readonly url: string;
  /** The address for its peers. */
  readonly address: string;
  readonly directory: string;
}

export interface CounterLeader extends CounterMember {
  /** All members, with the leader. */
  readonly members: readonly CounterMember[];
}

export async function startCounter(member: CommandLine, sandbox: Sandbox): Promise<CounterLeader> {
  const ids = ['1', '2', '3'];
  const addresses = new Map<string, string>();
  for (const id of ids) addresses.set(id, `127.0.0.1:${await sandbox.freePort()}`);
  const peers = [...addresses].map(([id, address]) => `${id}=${address}`);
  const members: CounterMember[] = [];
  for (const [id, address] of addresses) {
    const port = await sandbox.freePort();
    const directory = sandbox.makeDirectory(id);
    sandbox.spawnServer({ ...member, args: [...member.args, id, peers.join(), String(port)] }, directory);
    members.push({ url: `http://127.0.0.1:${port}`, address, directory });
  }
  return waitFor('a leader', async () => {
    const leads = await Promise.all(members.map(({ url }) => fetchJson<boolean>(`${url}/leads`)));
    const leader = members[leads.indexOf(true)];
    return leader && { ...leader, members };
  });
}

export interface Load {
  readonly inFlight: number;
  /** The size of each command, whose bytes are random. */
  readonly bytes: number;
}

export interface LoadResult {
  readonly commands: number;
  readonly seconds: number;
  readonly medianMs: number;
  readonly p99Ms: number;
}

export function runLoad(
  { url }: CounterMember,
  { inFlight, bytes }: Load,
  seconds: number,
): Promise<LoadResult> {
  return fetchJson(`${url}/load?inFlight=${inFlight}&bytes=${bytes}&seconds=${seconds}`, { signal: null });
}
