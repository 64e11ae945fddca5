/** Logs that serve clients, in the test's own process. */
import { connectLog, type ConnectLogOptions, KvdError } from '@kvd/client';
import {
  type ClientsOptions,
  type Log,
  type Machine,
  type OpenLogOptions,
  readRecords,
  Rejection,
  writeRecords,
} from '@kvd/log-library';
import { freePorts } from '@kvd/processes';
import type { Test } from 'tap';
import { peersOf } from '../../support/kvd-process.js';
import { Counters, freeAddress } from './counters.js';

export const PATIENT = { timeoutMs: 60_000 };

/** Keeps every command. It returns the field `echo` if there is one, and otherwise how many commands it has. */
export class Recorder implements Machine {
  commands: unknown[] = [];

  apply(command: unknown): unknown {
    const { reject, echo, resultBytes } = (command ?? {}) as {
      reject?: object;
      echo?: unknown;
      resultBytes?: number;
    };
    if (reject !== undefined) throw Object.assign(new Rejection('not allowed'), reject);
    this.commands.push(command);
    return resultBytes === undefined ? (echo ?? this.commands.length) : 'x'.repeat(resultBytes);
  }

  snapshot(): Iterable<Uint8Array> {
    return writeRecords(this.commands);
  }

  async restore(chunks: AsyncIterable<Uint8Array>): Promise<void> {
    this.commands = [];
    for await (const command of readRecords(chunks)) this.commands.push(command);
  }
}

export function clientsOf(machine: Recorder): ClientsOptions {
  return {
    check(command) {
      if (command === 'bad') throw new Error('a bad command');
      if (command === 'forbidden') throw new KvdError('KVD_FORBIDDEN', 'not for you');
      return command !== false;
    },
    queries: {
      count: () => machine.commands.length,
      echo: (args) => args,
      caller: (_args, caller) => caller.name,
      later: async (args) => args,
      rejects: () => {
        const cycle: { self?: object } = {};
        cycle.self = cycle;
        throw Object.assign(new Rejection('closed'), { until: 5, cycle });
      },
      map: () => new Map(),
      fails: () => {
        throw new Error('a broken query');
      },
    },
    entries: (caller) => caller.name !== 'blind',
  };
}

export class ClientLogs extends Counters {
  readonly machines = new Map<Log, Recorder>();

  constructor(private readonly t: Test) {
    super(t);
  }

  async openOne(options: Partial<OpenLogOptions> = {}, name = '1'): Promise<Log> {
    const machine = new Recorder();
    const listen = options.peers === undefined && { listen: await freeAddress() };
    const log = (await this.open(name, {
      machine,
      clients: clientsOf(machine),
      ...listen,
      ...options,
    } as object)) as Log;
    this.machines.set(log, machine);
    return log;
  }

  /** The leader comes first. */
  async openCluster(
    optionsOf: (id: number) => Partial<OpenLogOptions> = () => ({}),
  ): Promise<[Log, Log, Log]> {
    const peers = peersOf(await freePorts(3));
    const logs = await Promise.all(
      [1, 2, 3].map((id) => this.openOne({ id, peers, ...optionsOf(id) }, String(id))),
    );
    for (const log of logs) await log.read(() => undefined, PATIENT);
    return logs.sort((a, b) => Number(b.isLeader) - Number(a.isLeader)) as [Log, Log, Log];
  }

  async connect(log: Log, options: Partial<ConnectLogOptions> = {}) {
    const client = await connectLog({ endpoints: log.address ?? '', ...PATIENT, ...options });
    this.t.teardown(() => client.close());
    return client;
  }
}

export async function metricOf(log: Log, name: string): Promise<number> {
  return Number(new RegExp(`^${name}\\{[^}]*\\} (\\S+)$`, 'm').exec(await log.metrics())?.[1]);
}

export async function post(
  log: Pick<Log, 'address'>,
  path: string,
  body?: string | Uint8Array<ArrayBuffer>,
  headers = {},
) {
  const response = await fetch(`http://${log.address}/v1/log/${path}`, {
    method: 'POST',
    body: body ?? null,
    headers,
  });
  return { status: response.status, ...((await response.json()) as object) };
}
