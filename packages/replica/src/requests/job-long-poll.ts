/**
 * Long polling for jobs: holds requests until there is a result. Workers wait for jobs, and other clients wait for a
 * job to finish.
 */
import type { JobsPage, JobsRequest } from '@kvd/protocol';
import type { StateMachine } from '../ports.js';
import type { Pending } from './pending-request.js';

/** The key that identifies what the request waits for. */
export function waitsFor({ queue, of, name }: Pick<JobsRequest, 'queue' | 'of' | 'name'>): string {
  return `${queue}/${of}/${name}`;
}

export class JobLongPoll {
  private readonly waiting = new Map<string, readonly Pending[]>();

  constructor(
    private readonly state: Pick<StateMachine, 'jobs' | 'takeJobNews' | 'revision'>,
    /** Authorizes the request again, and calls ask(). */
    private readonly serve: (pending: Pending) => void,
  ) {}

  /** Responds to the request, now or later. If it times out, it gets an empty page. */
  ask(pending: Pending, request: JobsRequest): void {
    const page = this.state.jobs(request);
    if (page !== null) return pending.reply(page);
    if (this.waiting.size === 0) this.state.takeJobNews(true);
    const none: JobsPage = { type: 'jobs', jobs: [], next: '', revision: this.state.revision };
    pending.know(none);
    const name = waitsFor(request);
    this.waiting.set(name, [...(this.waiting.get(name) ?? []), pending]);
  }

  onApplied(): void {
    if (this.waiting.size === 0) return;
    for (const name of this.state.takeJobNews(true) ?? [...this.waiting.keys()]) {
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
    if (this.waiting.size === 0) this.state.takeJobNews(false);
  }
}
