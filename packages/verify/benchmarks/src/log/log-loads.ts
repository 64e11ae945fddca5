/** `kvd/log` under the loads of a service that follows the guide (BENCHMARKS.md, "The loads of a service"). */
import { fileURLToPath } from 'node:url';
import { defineBenchmark, integerOption, listOption, numberOption } from '../benchmark.js';
import { describeMachine, formatMachine, formatSyncTime } from '../harness/machine.js';
import { fetchJson } from '../harness/probes.js';
import { Sandbox } from '../harness/sandbox.js';
import { formatSpread, markdownTable } from '../harness/table.js';
import { waitFor } from '../harness/wait.js';
import {
  bankMember,
  type CounterLeader,
  type CounterMember,
  runLoad,
  startCounter,
} from './counter-cluster.js';

interface Kind {
  readonly title: string;
  /** The kind of bank-member.ts. Default: the load's own name. */
  readonly member?: string;
  /** The kind of bank-client.ts. Default: a member makes the calls. */
  readonly client?: string;
  /** The kind of bank-client.ts that follows the events meanwhile. */
  readonly consumer?: string;
  /** Default: 64. */
  readonly inFlight?: number;
}

const KINDS = {
  json: { title: 'a small object' },
  rejections: { title: 'the same, of which the machine rejects half' },
  ids: { title: 'a small object with a UUID as its id' },
  follower: { title: 'the same at a follower' },
  sqlite: { title: 'ids at the leader, on SQLite, with a transaction for each command' },
  batched: { title: 'the same with aroundApply' },
  client: {
    title: 'a small object from connectLog(), in a process of its own',
    member: 'json',
    client: 'submit',
  },
  'json-one': { title: 'a small object at the leader, 1 in flight', member: 'json', inFlight: 1 },
  'client-one': { title: 'the same from connectLog()', member: 'json', client: 'submit', inFlight: 1 },
  queries: { title: 'queries from connectLog()', member: 'json', client: 'query' },
  entries: {
    title: 'entries that one reader of connectLog() gets from disk',
    member: 'retained',
    client: 'entries',
    inFlight: 1,
  },
  events: { title: 'a small object with an event, and a consumer of connectLog()', consumer: 'consumer' },
  'events-one': { title: 'the same, 1 in flight', member: 'events', consumer: 'consumer', inFlight: 1 },
  'events-client': {
    title: 'the same, 1 in flight from connectLog()',
    member: 'events',
    client: 'timed-submit',
    consumer: 'consumer',
    inFlight: 1,
  },
  'events-http': { title: 'an event, and a consumer over HTTP', member: 'events', consumer: 'http-consumer' },
  'events-100': {
    title: 'an event, and 100 consumers of connectLog()',
    member: 'events',
    consumer: 'consumers',
  },
  'events-catch-up': {
    title: 'events that one consumer gets from disk',
    member: 'events',
    client: 'events',
    inFlight: 1,
  },
  http: { title: 'a small object from node:http, on 64 connections', member: 'json', client: 'http' },
  'http-raw': { title: 'the same from bare sockets', member: 'json', client: 'http-raw' },
} satisfies Record<string, Kind>;
type Name = keyof typeof KINDS;

interface Result {
  readonly rate: number;
  readonly callUs: number;
  /** From the submission of a command to the arrival of its event. */
  readonly eventUs: number | undefined;
}

const LOAD = { inFlight: 64, bytes: 0 };
const SOAK_SAMPLE_SECONDS = 30;
const SOAK_SAMPLES_MIN = 3;
const MIB = 1024 * 1024;

export const benchmark = defineBenchmark({
  options: {
    rounds: integerOption('rounds, each with new clusters', 3),
    seconds: numberOption('the duration of each rate, and of its warm-up', 3, 0.1),
    loads: listOption('measure only these loads', Object.keys(KINDS)),
    minutes: numberOption(
      'in place of the rounds, hold the load `client` for this long, and sample its rate and memory',
      0,
      0,
    ),
  },

  async run({ rounds, seconds, loads: names, minutes }, sandbox) {
    console.log(`${formatMachine(describeMachine(sandbox.root))}\n${formatSyncTime(sandbox.root)}\n`);
    if (minutes > 0) return soak(minutes, sandbox);
    const loads = ((names.length > 0 ? names : Object.keys(KINDS)) as Name[]).map((name) => ({
      name,
      results: [] as Result[],
    }));
    for (let round = 1; round <= rounds; round += 1)
      for (const { name, results } of loads) results.push(await measure(name, seconds));
    const rows = loads.map(({ name, results }) => [
      KINDS[name].title,
      formatSpread(results.map(({ rate }) => rate)),
      formatSpread(results.map(({ callUs }) => callUs)),
      results[0]?.eventUs === undefined ? '' : formatSpread(results.map(({ eventUs = 0 }) => eventUs)),
    ]);
    console.log(
      markdownTable(
        [`${LOAD.inFlight} in flight`, 'calls per second', 'median call, µs', 'median event, µs'],
        rows,
      ),
    );
  },
});

async function measure(name: Name, seconds: number): Promise<Result> {
  const { member = name, client, consumer, inFlight = LOAD.inFlight }: Kind = KINDS[name];
  const sandbox = new Sandbox();
  try {
    const leader = await startCounter(bankMember(member), sandbox);
    const follower = leader.members.find(({ url }) => url !== leader.url) ?? leader;
    if (name === 'entries' || name === 'events-catch-up') await runLoad(leader, LOAD, seconds);
    const local = name === 'follower' ? follower : leader;
    const caller = client === undefined ? local : await startClient(client, leader, sandbox);
    const reader = consumer === undefined ? null : await startClient(consumer, leader, sandbox);
    const takeEventUs = async () =>
      reader ? 1_000 * (await fetchJson<number>(`${reader.url}/event-ms`)) : undefined;
    await runLoad(caller, { ...LOAD, inFlight }, seconds);
    await takeEventUs();
    const result = await runLoad(caller, { ...LOAD, inFlight }, seconds);
    return {
      rate: result.commands / result.seconds,
      callUs: 1_000 * result.medianMs,
      eventUs: await takeEventUs(),
    };
  } finally {
    await sandbox.close();
  }
}

async function soak(minutes: number, sandbox: Sandbox): Promise<void> {
  const leader = await startCounter(bankMember('json'), sandbox);
  const client = await startClient('submit', leader, sandbox);
  const followers = leader.members.filter(({ url }) => url !== leader.url);
  const samples = Math.max(SOAK_SAMPLES_MIN, Math.round((60 * minutes) / SOAK_SAMPLE_SECONDS));
  const sampleSeconds = (60 * minutes) / samples;
  const rows: string[][] = [];
  for (let sample = 1; sample <= samples; sample += 1) {
    const { commands, seconds } = await runLoad(client, LOAD, sampleSeconds);
    const memory = await Promise.all([leader, ...followers, client].map(memoryOf));
    rows.push([(sample * sampleSeconds).toFixed(0), (commands / seconds).toFixed(0), ...memory]);
  }
  console.log('Memory is in MiB: live after a collection / resident.\n');
  console.log(
    markdownTable(['seconds', 'commands per second', 'leader', 'follower', 'follower', 'client'], rows),
  );
}

async function memoryOf({ url }: CounterMember): Promise<string> {
  const { live, resident } = await fetchJson<{ live: number; resident: number }>(`${url}/memory`);
  return `${(live / MIB).toFixed(1)} / ${(resident / MIB).toFixed(0)}`;
}

async function startClient(kind: string, leader: CounterLeader, sandbox: Sandbox): Promise<CounterMember> {
  const port = await sandbox.freePort();
  const directory = sandbox.makeDirectory('client');
  const program = fileURLToPath(new URL('./bank-client.js', import.meta.url));
  sandbox.spawnServer(
    { command: process.execPath, args: [program, kind, leader.address, String(port)] },
    directory,
  );
  const url = `http://127.0.0.1:${port}`;
  return waitFor('the client', () => fetchJson(`${url}/leads`).then(() => ({ url, address: '', directory })));
}
