/** Handlers that follow the guide or stray one step from it, and whose steps send requests to an outside system. */
import { type Job, op, PermanentError, type StepContext } from '@kvd/client';
import type { JobData } from '../jobs.js';
import type { OutsideSystem, Request } from './outside-system.js';

/** What the handlers of one trial share. */
export interface World {
  readonly outside: OutsideSystem;
  version: 'old' | 'new';
  hasTimeout?: boolean;
  /** False if the compensations leave out `undoes`. */
  readonly declares: boolean;
  /** The effect that each step or child causes, by its name. */
  readonly effectsOf: Map<string, string>;
  /** The handlers of the child workflows, by the names of their calls. */
  readonly children: Map<string, Handler>;
  /** The path of the job that has caused each effect. */
  readonly owners: Map<string, string>;
}

export type Handler = (job: Job, world: World) => Promise<unknown>;

interface RequestOptions {
  readonly name?: string;
  /** The call that has caused the effect. Default: its step. */
  readonly cause?: string | undefined;
  /** The step times out at once, and its function goes on. */
  readonly isSlow?: boolean;
  readonly isNested?: boolean;
  readonly attempts?: number;
}

function request(action: Request['action'], effect: string, options: RequestOptions = {}): Handler {
  const { name = `${action} ${effect}`, cause = `do ${effect}`, isSlow, isNested, attempts = 2 } = options;
  return (job, world) => {
    const { outside, owners, declares, effectsOf } = world;
    if (isSlow) world.hasTimeout = true;
    if (action === 'do') effectsOf.set(name, effect);
    const send = async ({ idempotencyKey, signal }: StepContext): Promise<void> => {
      if (action === 'do') owners.set(effect, (job.data as JobData).path);
      const ending = await outside.send(action, effect, idempotencyKey, isSlow ? undefined : signal);
      if (ending === 'fails for good') throw new PermanentError(`${name} ${ending}`);
      if (ending !== 'succeeds') throw new Error(`${name} ${ending}`);
    };
    return job.step(name, isNested ? () => job.step('request', send) : send, {
      ...(isSlow ? { attempts: 1, timeoutMs: 1 } : { attempts, backoffMs: 5_000 }),
      ...(action === 'undo' && declares && { undoes: cause }),
    });
  };
}

export const cause = (effect: string, options?: RequestOptions): Handler => request('do', effect, options);
export const undo = (effect: string, options?: RequestOptions): Handler => request('undo', effect, options);
/** A step that undoes nothing. */
export const audit: Handler = (job) => job.step('audit', () => null);
/** The old version has a bug here. */
export const bug: Handler = async (_, { version }) => {
  if (version === 'old') throw new TypeError('the bug');
};
/** The handler gives up by itself after its sleep, unless it is the new version. */
export const deadline: Handler = async (job, { version }) => {
  await job.sleep('deadline', 10_000);
  if (version === 'old') throw new Error('too late');
};

export function caught(body: Handler): Handler {
  return (job, world) => body(job, world).catch(() => undefined);
}

export const pause: Handler = (job) => job.sleep('pause', 10_000);

export function sequence(...parts: Handler[]): Handler {
  return async (job, world) => {
    for (const part of parts) await part(job, world);
  };
}

/** If the body throws, undoes the effects, whether or not they have happened. */
export function compensated(effects: readonly string[], body: Handler): Handler {
  return onFailure(sequence(...effects.map((effect) => undo(effect))), body);
}

export function onFailure(compensation: Handler, body: Handler): Handler {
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

/** `effect` is the one that the child causes. */
export function child(
  path: string,
  body: Handler,
  { id, effect }: { id?: string; effect?: string } = {},
): Handler {
  return (job, world) => {
    if (effect !== undefined) world.effectsOf.set(path, effect);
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
    await cause(effect, { name: isPatched ? `new ${effect}` : `old ${effect}` })(job, world);
  };
}
