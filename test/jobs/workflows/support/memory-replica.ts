/** The real state machine behind the real client, without sockets, consensus or a disk. Its owner decides when a request is served. */
import { KvdClient } from '@kvd/client';
import {
  CLUSTER_VERSION,
  type CommandResult,
  encodeCommand,
  type JobsRequest,
  type Request,
  type Response,
} from '@kvd/store-protocol';
import { encodeBatch } from '@kvd/log-core';
import { createMemoryState, DEFAULT_STATE_OPTIONS } from '@kvd/state';
import { asPromise } from '@kvd/storage';
import { utf8 } from '../../../../packages/sdk/client/src/bytes.js';
import type { OpenSocket } from '../../../../packages/sdk/client/src/connection/link.js';

export const EPOCH_MS = 1_700_000_000_000;
const CLUSTER_ID = 'cd'.repeat(16);
const ADDRESS = 'memory:1';
const BALLOT = { counter: 1, replicaId: 1 };

export interface Pending<R = Request> {
  readonly request: R;
  readonly reply: (response: Response) => void;
}

/** `welcome` opens the connection when it calls its argument. `send` receives each request of the client. */
export function connectInMemory(
  welcome: (deliver: () => void) => void,
  send: (pending: Pending) => void,
): Promise<KvdClient> {
  const openSocket: OpenSocket = (_address, _options, events) => {
    const members = [{ id: 1, address: ADDRESS }];
    const fields = { protocolVersion: 1, clusterId: CLUSTER_ID, replicaId: 1, leaderId: 1, members };
    welcome(() => events.onWelcome({ type: 'welcome', ...fields }));
    return {
      send: (requestId, request) =>
        send({ request, reply: (response) => events.onResponse(requestId, response) }),
      watch: () => undefined,
      unwatch: () => undefined,
      isTransferring: () => true,
      close: () => undefined,
      whenClosed: Promise.resolve(),
    };
  };
  return KvdClient.connect({ endpoints: [ADDRESS], timeoutMs: 600_000 }, openSocket);
}

export interface Clock {
  readonly clusterMs: number;
  readonly wallMs: number;
}

export abstract class MemoryReplica {
  protected abstract readonly clock: Clock;
  /** The lease that was granted last. */
  lastLease = 0;
  /** Called for each key that is written or deleted. */
  onChange: (key: string, value: string | undefined) => void = () => undefined;
  private readonly state = createMemoryState(undefined, { ...DEFAULT_STATE_OPTIONS, cacheBytes: 64 * 1024 });
  private readonly longPolls: Pending<JobsRequest>[] = [];

  constructor() {
    const members = [
      { replicaId: 1, incarnation: 'ab'.repeat(16), role: 'voter', address: ADDRESS },
    ] as const;
    const configuration = {
      clusterId: CLUSTER_ID,
      alpha: 1,
      replaces: 0,
      members,
      acceptQuorum: 0,
      level: CLUSTER_VERSION,
    };
    this.state.apply(1, { type: 'configuration', configuration });
    this.state.watchRevisions(true);
  }

  get revision(): number {
    return this.state.revision;
  }

  /** Does what the leader's queue timers do. Returns false if nothing was due. */
  async fireTimers(): Promise<boolean> {
    const { queues } = this.state.dueQueueWork(this.clock);
    if (queues.length > 0) await this.apply(encodeCommand({ type: 'tend-queues', queues, times: [] }));
    return queues.length > 0;
  }

  async serve({ request, reply }: Pending): Promise<void> {
    const { state } = this;
    switch (request.type) {
      case 'mutate':
        return reply({ type: 'result', result: await this.apply(request.command) });
      case 'jobs':
        return this.poll({ request, reply });
      case 'get': {
        const entry =
          request.revision === 0
            ? state.get(request.key)
            : await asPromise<ReturnType<typeof state.get>>((done) => state.getAt(request, done));
        return reply({ type: 'entry', entry, revision: request.revision || state.revision });
      }
      case 'scan':
        return reply(await asPromise<Response>((done) => state.scan(request, done)));
      case 'cluster-version':
        return reply({
          type: 'cluster-version',
          version: CLUSTER_VERSION,
          nowMs: this.clock.wallMs,
          isClockManual: true,
        });
      default:
        throw new Error(`the cluster in memory does not serve '${request.type}'`);
    }
  }

  private poll(pending: Pending<JobsRequest>): void {
    const page = this.state.jobs(pending.request);
    if (page === null) this.longPolls.push(pending);
    else pending.reply(page);
  }

  async apply(command: Uint8Array): Promise<CommandResult> {
    const { state } = this;
    const value = {
      type: 'batch',
      bytes: encodeBatch({ ballot: BALLOT, ...this.clock, commands: [command] }),
    } as const;
    await asPromise<void>((done) => state.prepare(value, done) && done(null));
    const result = state.apply(state.appliedThrough + 1, value)[0] as CommandResult;
    if (result.type === 'lease') this.lastLease = result.lease;
    const events = state.takeRevisions().flatMap((revision) => revision.events);
    if (events.length > 0) for (const pending of this.longPolls.splice(0)) this.poll(pending);
    for (const event of events) {
      if (event.type === 'put') this.onChange(utf8(event.entry.key), utf8(event.entry.value));
      else this.onChange(utf8(event.key), undefined);
    }
    return result;
  }
}
