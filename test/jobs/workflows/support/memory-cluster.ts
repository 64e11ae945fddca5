/**
 * A replica in memory whose clock is virtual: each turn of the event loop is one ms. Requests and responses take a random number
 * of ms, so a seed decides every race.
 */
import { setImmediate as nextTurn } from 'node:timers/promises';
import type { KvdClient } from '@kvd/client';
import { type Command, encodeCommand } from '@kvd/store-protocol';
import { type Clock, connectInMemory, EPOCH_MS, MemoryReplica, type Pending } from './memory-replica.js';

const LATENCY_MS_MAX = 3;

export class MemoryCluster extends MemoryReplica {
  nowMs = 0;
  private readonly timers = new Map<number, (() => void)[]>();
  private readonly inbox: Pending[] = [];
  private isStopped = false;

  constructor(private readonly random: () => number) {
    super();
  }

  protected get clock(): Clock {
    return { clusterMs: this.nowMs, wallMs: EPOCH_MS + this.nowMs };
  }

  connect(): Promise<KvdClient> {
    const latencyMs = (): number => Math.ceil(this.random() * LATENCY_MS_MAX);
    return connectInMemory(
      (deliver) => this.after(1, deliver),
      ({ request, reply }) =>
        this.inbox.push({ request, reply: (response) => this.after(latencyMs(), () => reply(response)) }),
    );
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
      await this.fireTimers();
    }
  }

  stop(): void {
    this.isStopped = true;
  }
}
