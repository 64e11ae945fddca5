/**
 * Long polling for jobs: holds requests until there is a result. Workers wait for jobs, and other clients wait for a
 * job to finish.
 */
import type { JobsPage, JobsRequest } from '@kvd/store-protocol';
import type { KvStateMachine } from '../ports.js';
import type { KvRequest } from './kv-request.js';

/** The key that identifies what the request waits for. `of` is the kind of subject, such as a worker. */
export function longPollKeyOf({ queue, of, name }: Pick<JobsRequest, 'queue' | 'of' | 'name'>): string {
  return `${queue}/${of}/${name}`;
}

export class JobLongPoll {
  /** The waiting requests, by longPollKeyOf(). */
  private readonly waiting = new Map<string, readonly KvRequest[]>();

  constructor(
    private readonly state: Pick<KvStateMachine, 'jobs' | 'takeJobChanges' | 'revision'>,
    /** Authorizes the request again, and calls poll(). */
    private readonly serve: (pending: KvRequest) => void,
  ) {}

  /** Responds to the request, now or later. If it times out, it gets an empty page. */
  poll(pending: KvRequest, request: JobsRequest): void {
    const page = this.state.jobs(request);
    if (page !== null) return pending.reply(page);
    // For the first waiter, tell the state to start collecting changes. sweep() turns that off again.
    if (this.waiting.size === 0) this.state.takeJobChanges(true);
    const emptyPage: JobsPage = { type: 'jobs', jobs: [], next: '', revision: this.state.revision };
    // Not sent now: the request ends with this response if it times out.
    pending.holdResponse(emptyPage);
    const name = longPollKeyOf(request);
    this.waiting.set(name, [...(this.waiting.get(name) ?? []), pending]);
  }

  /** Polls again for each request whose worker or job has changed, or for all if the state cannot tell (null). */
  onApplied(): void {
    if (this.waiting.size === 0) return;
    for (const name of this.state.takeJobChanges(true) ?? [...this.waiting.keys()]) {
      const waiting = this.waiting.get(name) ?? [];
      this.waiting.delete(name);
      for (const pending of waiting) this.serve(pending);
    }
  }

  /** Drops requests that were answered. Must be called periodically. */
  sweep(): void {
    if (this.waiting.size === 0) return;
    for (const [name, waiting] of this.waiting) {
      const rest = waiting.filter(({ answered }) => !answered);
      if (rest.length === 0) this.waiting.delete(name);
      else if (rest.length < waiting.length) this.waiting.set(name, rest);
    }
    if (this.waiting.size === 0) this.state.takeJobChanges(false);
  }
}
