/**
 * The real state machine behind the real client, without sockets, consensus or a disk. Its clock is virtual: each turn of
 * the event loop is one ms. Requests and responses take a random number of ms, so a seed decides every race.
 */
import { setImmediate as nextTurn } from 'node:timers/promises';
import { KvdClient } from '@kvd/client';
import {
  CLUSTER_VERSION,
  type Command,
  type CommandResult,
  encodeCommand,
  type JobsRequest,
  type Request,
  type Response,
} from '@kvd/protocol';
import { encodeBatch } from '@kvd/log-core';
import { createMemoryState, DEFAULT_STATE_OPTIONS } from '@kvd/state';
import { asPromise } from '@kvd/storage';
import { utf8 } from '../../../../packages/sdk/client/src/bytes.js';
import type { OpenSocket } from '../../../../packages/sdk/client/src/connection/link.js';

const EPOCH_MS = 1_700_000_000_000;
const CLUSTER_ID = 'cd'.repeat(16);
const ADDRESS = 'memory:1';
const BALLOT = { counter: 1, replicaId: 1 };
const LATENCY_MS_MAX = 3;

interface Pending<R = Request> {
  readonly request: R;
  readonly reply: (response: Response) => void;
}

export class MemoryCluster {
  nowMs = 0;
  /** The lease that was granted last. */
  lastLease = 0;
  /** Called for each key that is written or deleted. */
  onChange: (key: string, value: string | undefined) => void = () => undefined;
  private readonly state = createMemoryState(undefined, { ...DEFAULT_STATE_OPTIONS, cacheBytes: 64 * 1024 });
  private readonly timers = new Map<number, (() => void)[]>();
  private readonly inbox: Pending[] = [];
  private readonly longPolls: Pending<JobsRequest>[] = [];
  private isStopped = false;

  constructor(private readonly random: () => number) {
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

  connect(): Promise<KvdClient> {
    return KvdClient.connect({ endpoints: [ADDRESS], timeoutMs: 600_000 }, this.openSocket);
  }

  after(ms: number, action: () => void): void {
    const atMs = this.nowMs + Math.max(1, ms);
    this.timers.set(atMs, [...(this.timers.get(atMs) ?? []), action]);
  }

  delay(ms: number): Promise<void> {
    return new Promise((resolve) => this.after(ms, resolve));
  }

  /** Applies a command ahead of the requests that are waiting. */
  submit(command: Command): Promise<unknown> {
    const request = { type: 'mutate', timeoutMs: 0, command: encodeCommand(command) } as const;
    return new Promise((reply) => this.inbox.unshift({ request, reply }));
  }

  /** Serves until stop() is called. */
  async run(): Promise<void> {
    while (!this.isStopped) {
      await nextTurn();
      this.nowMs += 1;
      for (const action of this.timers.get(this.nowMs) ?? []) action();
      this.timers.delete(this.nowMs);
      if (this.inbox.length > 0 && this.random() < 0.7)
        for (const pending of this.inbox.splice(0)) await this.serve(pending);
      const { queues } = this.state.dueQueueWork(this.clock);
      if (queues.length > 0) await this.apply(encodeCommand({ type: 'tend-queues', queues, times: [] }));
    }
  }

  stop(): void {
    this.isStopped = true;
  }

  private get clock(): { readonly clusterMs: number; readonly wallMs: number } {
    return { clusterMs: this.nowMs, wallMs: EPOCH_MS + this.nowMs };
  }

  private readonly openSocket: OpenSocket = (_address, _options, events) => {
    const members = [{ id: 1, address: ADDRESS }];
    const welcome = { protocolVersion: 1, clusterId: CLUSTER_ID, replicaId: 1, leaderId: 1, members };
    this.after(1, () => events.onWelcome({ type: 'welcome', ...welcome }));
    return {
      send: (requestId, request) => {
        const reply = (response: Response): void =>
          this.after(Math.ceil(this.random() * LATENCY_MS_MAX), () => events.onResponse(requestId, response));
        this.inbox.push({ request, reply });
      },
      watch: () => undefined,
      unwatch: () => undefined,
      isTransferring: () => true,
      close: () => undefined,
      whenClosed: Promise.resolve(),
    };
  };

  private async serve({ request, reply }: Pending): Promise<void> {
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

  private async apply(command: Uint8Array): Promise<CommandResult> {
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
