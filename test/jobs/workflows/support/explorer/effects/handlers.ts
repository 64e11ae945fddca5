/** Handlers that follow the guide, and whose steps send requests to an outside system. */
import { type Job, op, PermanentError } from '@kvd/client';
import type { JobData } from '../jobs.js';
import type { OutsideSystem, Request } from './outside-system.js';

/** What the handlers of one trial share. */
export interface World {
  readonly outside: OutsideSystem;
  version: 'old' | 'new';
  /** The handlers of the child workflows, by the names of their calls. */
  readonly children: Map<string, Handler>;
  /** The path of the job that has caused each effect. */
  readonly owners: Map<string, string>;
}

export type Handler = (job: Job, world: World) => Promise<unknown>;

function request(action: Request['action'], effect: string, name = `${action} ${effect}`): Handler {
  return (job, { outside, owners }) =>
    job.step(
      name,
      async ({ idempotencyKey, signal }) => {
        if (action === 'do') owners.set(effect, (job.data as JobData).path);
        const ending = await outside.send(action, effect, idempotencyKey, signal);
        if (ending === 'fails for good') throw new PermanentError(`${name} ${ending}`);
        if (ending !== 'succeeds') throw new Error(`${name} ${ending}`);
      },
      { attempts: 2, backoffMs: 5_000 },
    );
}

export const cause = (effect: string): Handler => request('do', effect);
export const pause: Handler = (job) => job.sleep('pause', 10_000);

export function sequence(...parts: Handler[]): Handler {
  return async (job, world) => {
    for (const part of parts) await part(job, world);
  };
}

/** If the body throws, undoes the effects, whether or not they have happened. */
export function compensated(effects: readonly string[], body: Handler): Handler {
  const compensation = sequence(...effects.map((effect) => request('undo', effect)));
  return async (job, world) => {
    try {
      await body(job, world);
    } catch (error) {
      await job.nonCancelable((job) => compensation(job, world));
      throw error;
    }
  };
}

/** The mistake of a compensation outside of `job.nonCancelable()`, which a cancellation skips. */
export function unprotected(effect: string, body: Handler): Handler {
  return (job, world) =>
    body(job, world).catch(async (error: unknown) => {
      await request('undo', effect)(job, world);
      throw error;
    });
}

export function all(...parts: Handler[]): Handler {
  return (job, world) => job.all(parts.map((part) => (job: Job) => part(job, world)));
}

export function promiseAll(...parts: Handler[]): Handler {
  return (job, world) => Promise.all(parts.map((part) => part(job, world)));
}

export function child(path: string, body: Handler, id?: string): Handler {
  return (job, world) => {
    world.children.set(path, body);
    return job.call(path, 'workflows', { path, input: '' } satisfies JobData, { id });
  };
}

/** Adds a workflow in a transaction, and does not wait for it. */
export function added(path: string, body: Handler): Handler {
  return (job, world) => {
    world.children.set(path, body);
    return job.transact(path, op.enqueue('workflows', { path, input: '' } satisfies JobData));
  };
}

/** A child of `work()` without steps, which passes `job.signal` to its request. */
export function plainChild(effect: string): Handler {
  const send: Handler = async (job, { outside, owners }) => {
    owners.set(effect, effect);
    const ending = await outside.send('do', effect, job.id, job.signal);
    if (ending === 'succeeds') return;
    job.signal.throwIfAborted();
    throw new (ending === 'fails for good' ? PermanentError : Error)(`${effect} ${ending}`);
  };
  return (job, world) => {
    world.children.set(effect, send);
    return job.call(effect, 'plain', { path: effect, input: '' } satisfies JobData);
  };
}

/** The new version of the handler causes the same effect in another step. */
export function patched(effect: string): Handler {
  return async (job, world) => {
    const isPatched = world.version === 'new' && (await job.patched(effect));
    await request('do', effect, isPatched ? `new ${effect}` : `old ${effect}`)(job, world);
  };
}
