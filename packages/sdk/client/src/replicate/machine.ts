/**
 * The state machine of a replicated object (`kv.replicate()`). The application supplies a JSON state and a
 * deterministic apply(state, command). Any process submits commands with applyCommand(), and every process runs them in
 * log order on its own instance. This file holds one instance's state and cached results. Both depend only on the order
 * of the commands, so they are identical in every process. No I/O.
 */
import { createHash } from 'node:crypto';
import { isNativeError, isPromise } from 'node:util/types';
import { crc32 } from 'node:zlib';
import { KvdError, messageOf, withCause, writeJson } from '@kvd/store-protocol';
import { type ApplyResult, ApplyResultCache, type ApplyResultCacheJson } from './result-cache.js';
import { freezeTree, isNode } from './json-tree.js';
import { StateTransaction } from './state-transaction.js';

/** The third argument of a replicated object's apply(). It is the same in every process. */
export interface ApplyContext {
  /** The position of this command among all commands passed to apply(), starting at 1. */
  readonly index: number;
  /** When the command was submitted, in ms since 1970, by the cluster's clock. Use it in place of `Date.now()`. */
  readonly wallMs: number;
  /** The version of apply() that is in effect at this position in the log. */
  readonly version: number;
}

export type Apply<State, Command, Result> = (state: State, command: Command, context: ApplyContext) => Result;

/** A command as it is stored in the cluster. */
export interface CommandJson {
  /** A random request id, unique to one applyCommand() call, by which the submitting process finds its result. */
  readonly call: string;
  readonly command?: unknown;
  readonly wallMs: number;
  /** The application's idempotency key, if it gave one. */
  readonly id?: string;
}

/** The result of a command. If apply() has just thrown, `thrown` is what it threw; the cache does not keep that. */
export type CommandOutcome = ApplyResult & { readonly thrown?: unknown };

/** A snapshot, and the hash by which instances compare their states. */
export interface SerializedMachine {
  readonly text: string;
  readonly hash: string;
}

/** What all instances must agree on at one log position, besides the state. */
export interface ObjectCheckpoint {
  readonly version: number;
  readonly index: number;
  /** A running hash of all results so far. Snapshots store it under this name. */
  readonly trail: number;
}

interface MachineJson extends ObjectCheckpoint {
  readonly state: object;
  /** The result cache, which deduplicates commands. Snapshots store it under this name. */
  readonly answers: ApplyResultCacheJson;
}

export class ObjectStateMachine {
  private constructor(
    private readonly apply: Apply<object, unknown, unknown>,
    /** Partly mutable (json-tree.ts), so the application must not see it before it is frozen. */
    private state: object,
    private current: ObjectCheckpoint,
    private readonly results: ApplyResultCache,
  ) {}

  /** @throws KvdError KVD_REJECTED: the state is not JSON */
  static create(apply: Apply<object, unknown, unknown>, state: object, version: number): ObjectStateMachine {
    const validated = new StateTransaction().commit(state);
    return new ObjectStateMachine(apply, validated, { version, index: 0, trail: 0 }, new ApplyResultCache());
  }

  /** Restores a state machine from a snapshot, which serialize() wrote. */
  static parse(apply: Apply<object, unknown, unknown>, text: string): ObjectStateMachine {
    const { answers: resultCacheJson, state, ...checkpoint } = JSON.parse(text) as MachineJson;
    if (!isNode(state)) throw new TypeError('the snapshot has no state');
    return new ObjectStateMachine(apply, state, checkpoint, new ApplyResultCache(resultCacheJson));
  }

  get checkpoint(): ObjectCheckpoint {
    return this.current;
  }

  /** Returns the state as a value that never changes. Later commands copy the nodes that they change. */
  frozenState(): object {
    return freezeTree(this.state);
  }

  /** Returns a JSON copy of what `selector` returns for the state. Whatever it changes is discarded. */
  select(selector: (state: object) => unknown): unknown {
    const selected = selector(new StateTransaction().draft(this.state));
    return isNode(selected) ? JSON.parse(writeJson(selected, 'selection')) : selected;
  }

  /** Returns the result of a command, or undefined if it was not applied or is no longer cached. */
  cachedResult(requestId: string, id: string | undefined): ApplyResult | undefined {
    return this.results.get(requestId, id);
  }

  /** Applies the command, unless its id has been seen before. */
  applyCommand({ call: requestId, command, wallMs, id }: CommandJson): CommandOutcome {
    let rejection: CommandOutcome | undefined;
    // The fingerprint comes first, because apply() may change the command.
    const idempotency = id === undefined ? undefined : { key: id, fingerprint: fingerprintOf(command) };
    const result = this.results.applyOnce(requestId, idempotency, wallMs, () => {
      try {
        return this.run(command, wallMs);
      } catch (thrown) {
        this.current = { ...this.current, trail: crc32('refused', this.current.trail) };
        const errorName = isNativeError(thrown) ? thrown.name : 'Error';
        const cached = { code: 'KVD_REJECTED', text: messageOf(thrown), errorName } as const;
        rejection = { ...cached, thrown };
        return cached;
      }
    });
    return rejection ?? result;
  }

  setVersion(version: number): void {
    this.current = { ...this.current, version };
  }

  serialize(): SerializedMachine {
    // The state may be large, so it is converted only once for both.
    const stateText = JSON.stringify(this.state);
    const rest: Omit<MachineJson, 'state'> = { ...this.current, answers: this.results.toJson() };
    return { text: `{"state":${stateText},${JSON.stringify(rest).slice(1)}`, hash: this.hash(stateText) };
  }

  /** All releases must compute the same hash. */
  hash(stateText = JSON.stringify(this.state)): string {
    const { version, index, trail } = this.current;
    return createHash('sha256').update(`[${version},${index},${trail},${stateText}]`).digest('hex');
  }

  /** Runs apply() in a transaction, so that the state is unchanged if this throws. */
  private run(command: unknown, wallMs: number): ApplyResult {
    const { version, trail } = this.current;
    const index = this.current.index + 1;
    this.current = { version, index, trail };
    const transaction = new StateTransaction();
    const draft = transaction.draft(this.state);
    const result = this.apply(draft, command, { index, wallMs, version });
    if (isPromise(result)) {
      result.catch(() => undefined);
      throw new TypeError('apply() must not be asynchronous');
    }
    // Serialize before the commit, because the result may be a part of the draft.
    const text = (JSON.stringify(result) as string | undefined) ?? null;
    const problem = problemOf(result);
    this.state = transaction.commit(draft);
    this.current = { version, index, trail: crc32(text ?? '', trail) };
    return { code: 'done', text, ...(problem !== undefined && { problem }) };
  }
}

function fingerprintOf(command: unknown): string {
  return createHash('sha256')
    .update(JSON.stringify([command]))
    .digest('base64')
    .slice(0, 16);
}

/**
 * Returns why the result is not JSON, if it is not. The command is applied regardless: instances running earlier
 * releases, which do not check this, must reach the same state.
 */
function problemOf(result: unknown): string | undefined {
  try {
    if (result !== undefined) writeJson(result, 'answer');
    return undefined;
  } catch (error) {
    return (error as Error).message;
  }
}

/**
 * Returns what do() resolves with.
 * @throws KvdError KVD_REJECTED, KVD_OVERLOADED, KVD_IDEMPOTENCY_CONFLICT, KVD_RESULT_LOST
 */
export function resultOf(outcome: CommandOutcome): unknown {
  const { code, text, problem, errorName = 'Error' } = outcome;
  if (code !== 'done') {
    const error = new KvdError(code, text ?? '', 'not-done');
    if (code !== 'KVD_REJECTED') throw error;
    throw withCause(
      error,
      'thrown' in outcome ? outcome.thrown : Object.assign(new Error(error.message), { name: errorName }),
    );
  }
  if (problem !== undefined)
    throw new KvdError('KVD_RESULT_LOST', `the command was applied, but its ${problem}`);
  return text === null ? undefined : JSON.parse(text);
}
