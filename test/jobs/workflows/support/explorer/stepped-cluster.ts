/**
 * A replica in memory in which nothing happens by itself. It holds each transaction of a worker until the explorer commits it, and its
 * clock moves by one ms for each event, or when the explorer advances it.
 */
import { setImmediate as nextTurn } from 'node:timers/promises';
import type { KvdClient } from '@kvd/client';
import { decodeCommand, type TxnOperation } from '@kvd/store-protocol';
import { type Clock, connectInMemory, EPOCH_MS, MemoryReplica, type Pending } from '../memory-replica.js';
import { fireShortTimer } from './virtual-timers.js';

export interface HeldCommit<Owner> extends Pending {
  readonly owner: Owner;
  readonly operations: readonly TxnOperation[];
}

export class SteppedCluster<Owner> extends MemoryReplica {
  wallMs = EPOCH_MS;
  readonly held: HeldCommit<Owner>[] = [];
  /** Called when a worker sends a transaction. */
  onSent: (commit: HeldCommit<Owner>) => void = () => undefined;
  private unheld: readonly Owner[] = [];
  private readonly inbox: Pending[] = [];

  protected get clock(): Clock {
    return { clusterMs: 0, wallMs: this.wallMs };
  }

  /** The client of an operator has no owner. Its requests are served at once, as are reads and the upkeep of a worker's session. */
  connect(owner?: Owner): Promise<KvdClient> {
    const client = connectInMemory(queueMicrotask, (pending) => {
      const operations = owner === undefined ? undefined : jobOperationsOf(pending);
      const commit = operations && { ...pending, owner: owner as Owner, operations };
      if (commit === undefined || this.unheld.includes(commit.owner)) return void this.inbox.push(pending);
      this.onSent(commit);
      this.held.push(commit);
    });
    return this.until(client);
  }

  commit(commit: HeldCommit<Owner>): void {
    this.held.splice(this.held.indexOf(commit), 1);
    this.inbox.push(commit);
  }

  /** Commits the transactions of these workers as they come, until `action` has ended. */
  async withoutHolding(owners: readonly Owner[], action: () => Promise<unknown>): Promise<void> {
    this.unheld = owners;
    for (const commit of this.held.filter(({ owner }) => owners.includes(owner))) this.commit(commit);
    await this.until(action());
    this.unheld = [];
  }

  /** Resolves when all clients are waiting for the explorer. */
  async settle(): Promise<void> {
    for (;;) {
      await nextTurn();
      const requests = this.inbox.splice(0);
      for (const pending of requests) await this.serve(pending);
      if (requests.length > 0 || process.getActiveResourcesInfo().includes('Immediate')) continue;
      if (!fireShortTimer() && !(await this.fireTimers())) return;
    }
  }

  /** Serves the clients until the promise has settled. */
  async until<T>(promise: Promise<T>): Promise<T> {
    let isSettled = false;
    const onSettled = (): boolean => (isSettled = true);
    promise.then(onSettled, onSettled);
    do await this.settle();
    while (!isSettled);
    return promise;
  }
}

/** Undefined unless the request is a transaction that concerns a job. */
function jobOperationsOf({ request }: Pending): readonly TxnOperation[] | undefined {
  if (request.type !== 'mutate' || Buffer.from(request.command).includes('/worker/')) return undefined;
  const command = decodeCommand(request.command);
  return command.type === 'txn' ? command.success : undefined;
}
