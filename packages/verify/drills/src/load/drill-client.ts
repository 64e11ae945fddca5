/**
 * The two kinds of clients that generate load in a drill (a fault-injection test). `FailoverClient` uses @kvd/client,
 * which finds the leader and retries on its own. `PinnedHttpClient` talks to one replica over HTTP, which shows how a
 * paused, partitioned or lagging replica responds.
 *
 * Every operation ends as `ok`, `fail` (definitely not applied) or `unknown` (may have been applied). The checkers rely
 * on this, so neither client ever reports an uncertain outcome as certain.
 */
import type { Completion, EntryRead } from '@kvd/checker';
import { type Entry, type KvdClient, KvdError } from '@kvd/client';
import { parseTxnJson } from '@kvd/store-protocol';
import { setTimeout as sleep } from 'node:timers/promises';
import { errorOf, type HttpCall, type HttpReply, request } from '../cluster/http.js';
import type { OperationFailure, TxnCompletion } from '../checks/ledger.js';
import type { DrillCall } from './workload.js';

/** Time limit of an operation with all its retries. */
export const OPERATION_MS = 4_000;
/** Timeout of one HTTP attempt. It is short, so that a paused replica receives recent requests when it resumes. */
const ATTEMPT_MS = 700;
const RETRY_PAUSE_MS = 40;
export const CONNECT_MS = 20_000;

/** A client whose methods never throw: an error is an outcome. */
export interface DrillClient {
  /** A scan reads the keys as of `revision`. If that is omitted or 0, it reads the current state. */
  perform(call: DrillCall, revision?: number): Promise<Completion>;
  /** `json` is a transaction as for kvctl txn and POST /v1/txn. */
  transact(json: string): Promise<TxnCompletion>;
}

export class FailoverClient implements DrillClient {
  constructor(private readonly kv: KvdClient) {}

  async perform(call: DrillCall, revision = 0): Promise<Completion> {
    const { kv } = this;
    try {
      if (call.op === 'put')
        return { outcome: 'ok', revision: (await kv.put(call.key, call.value)).revision };
      if (call.op === 'delete') {
        const { revision, deleted } = await kv.delete(call.key);
        return { outcome: 'ok', revision, deleted };
      }
      if (call.op === 'get') {
        const entry = await kv.get(call.key);
        // `value` stays null if the key does not exist.
        return { outcome: 'ok', value: null, ...(entry && toEntryRead(entry)) };
      }
      const entries = [];
      const range = { prefix: call.prefix, ...(revision !== 0 && { revision }) };
      for await (const entry of kv.scan(range)) entries.push(toEntryRead(entry));
      return { outcome: 'ok', entries };
    } catch (error) {
      return failureOf(error);
    }
  }

  transact(json: string): Promise<TxnCompletion> {
    return this.kv.transact(parseTxnJson(json)).then(
      ({ revision, succeeded, results: [first] }) => ({
        outcome: 'ok',
        revision,
        succeeded,
        // If the first operation was an atomic add, `sum` is the key's new value.
        sum: first?.type === 'added' ? String(first.value) : undefined,
      }),
      failureOf,
    );
  }
}

function toEntryRead(entry: Entry): EntryRead {
  const { key, modRevision, version } = entry;
  return { key, value: entry.text(), modRevision, version };
}

function failureOf(error: unknown): OperationFailure {
  if (!(error instanceof KvdError)) throw error;
  const { code, message, operationId: name, outcome } = error;
  return { outcome: outcome === 'unknown' ? outcome : 'fail', error: `${code} ${message}`, name };
}

/** A client pinned to one replica. `name` must be unique, because it is the prefix of the idempotency keys. */
export class PinnedHttpClient implements DrillClient {
  private mutations = 0;

  /**
   * `addressOf` is called before each request, because the replica may have been replaced by one at another address.
   */
  constructor(
    private readonly addressOf: () => string,
    private readonly name: string,
  ) {}

  async perform(call: DrillCall, revision = 0): Promise<Completion> {
    const path =
      call.op === 'scan'
        ? `/v1/kv?prefix=${encodeURIComponent(call.prefix)}${revision === 0 ? '' : `&revision=${revision}`}`
        : `/v1/kv/${encodeURIComponent(call.key)}`;
    if (call.op === 'put')
      return this.mutate({ method: 'PUT', path, body: call.value }, ({ revision }) => ({
        outcome: 'ok',
        revision,
      }));
    if (call.op === 'delete')
      return this.mutate({ method: 'DELETE', path }, ({ revision, deleted }) => ({
        outcome: 'ok',
        revision,
        deleted,
      }));
    const reply = await this.attempt({ path });
    const { status, headers, body } = reply;
    if (status === 404 && call.op === 'get') return { outcome: 'ok', value: null };
    if (status !== 200) return { outcome: 'fail', error: errorOf(reply) };
    if (call.op === 'scan') return { outcome: 'ok', entries: entriesOf(body) };
    return {
      outcome: 'ok',
      value: body,
      modRevision: Number(headers?.get('kvd-mod-revision')),
      version: Number(headers?.get('kvd-version')),
    };
  }

  transact(json: string): Promise<TxnCompletion> {
    return this.mutate(
      { method: 'POST', path: '/v1/txn', body: json },
      ({ revision, succeeded, results: [first] }) => ({
        outcome: 'ok',
        revision,
        succeeded,
        sum: first?.add,
      }),
    );
  }

  /** Retries a write with the same idempotency key for as long as an earlier attempt may have been applied. */
  private async mutate<const Done>(
    call: HttpCall,
    parse: (response: MutationResponse) => Done,
  ): Promise<Done | OperationFailure> {
    const idempotencyKey = `${this.name}-${++this.mutations}`;
    const deadlineMs = performance.now() + OPERATION_MS;
    for (let isFirst = true; ; isFirst = false) {
      const reply = await this.attempt(call, { 'Idempotency-Key': idempotencyKey });
      if (reply.status === 200) return parse(JSON.parse(reply.body));
      const error = errorOf(reply);
      // A rejection is definite only on the first attempt. After that, an earlier attempt may have been applied.
      if (isFirst && NOT_APPLIED_STATUSES.includes(reply.status)) return { outcome: 'fail', error };
      if (performance.now() + RETRY_PAUSE_MS > deadlineMs)
        return { outcome: 'unknown', error, name: { idempotencyKey } };
      await sleep(RETRY_PAUSE_MS);
    }
  }

  private attempt(call: HttpCall, extraHeaders: Readonly<Record<string, string>> = {}): Promise<HttpReply> {
    const headers = { ...extraHeaders, 'Kvd-Timeout-Ms': String(ATTEMPT_MS) };
    // Wait a little longer than the replica does, so that its own timeout response can arrive.
    return request(this.addressOf(), { ...call, headers }, ATTEMPT_MS + 100);
  }
}

/** Only these statuses guarantee that an attempt had no effect. `refused` means that the connection was refused. */
const NOT_APPLIED_STATUSES: readonly HttpReply['status'][] = ['refused', 429, 503];

/** The fields of the responses to puts, deletes and transactions. */
interface MutationResponse {
  readonly revision: number;
  readonly deleted: number;
  readonly succeeded: boolean;
  readonly results: readonly { readonly add?: string }[];
}

/**
 * A stale read of one replica's keys, without a quorum.
 * @throws Error if the replica does not respond
 */
export async function staleScan(address: string, prefix: string): Promise<EntryRead[]> {
  const reply = await request(
    address,
    { path: `/v1/kv?prefix=${encodeURIComponent(prefix)}&consistency=stale` },
    OPERATION_MS,
  );
  if (reply.status !== 200) throw new Error(errorOf(reply));
  return entriesOf(reply.body);
}

function entriesOf(lines: string): EntryRead[] {
  return lines
    .split('\n')
    .filter((line) => line !== '')
    .map((line) => {
      const { key, value, modRevision, version } = JSON.parse(line) as Required<EntryRead>;
      return { key, value, modRevision, version };
    });
}
