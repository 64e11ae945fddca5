/** Builders and small tools for the tests of this package. */
import type { Ballot, SlotEntry, Persist, Value } from '@kvd/paxos';
import {
  type Command,
  type CommandResult,
  encodeCommand,
  type Entry,
  type ScanPage,
  type ScanRequest,
} from '@kvd/store-protocol';
import { type Batch, encodeBatch, type SnapshotReader, type WitnessState } from '@kvd/log-core';
import type { KvStateMachine } from '@kvd/store-service';
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import type { Test } from 'tap';
import type { OpenedDirectory } from '@kvd/data-directory';
import { asPromise as call } from '@kvd/storage';
import { KvState } from '../src/kv-state.js';

export { call };

export const INCARNATION = 'ab'.repeat(16);
export const IDENTITY = { replicaId: 1, incarnation: INCARNATION };
export const BALLOT: Ballot = { counter: 3, ...IDENTITY };
export const INITIAL_CLUSTER = '1=127.0.0.1:1,2=127.0.0.1:2,3=127.0.0.1:3';

/** Returns the state of a directory that does not belong to a witness. */
export function kept(state: OpenedDirectory['state']): KvState {
  if (state instanceof KvState) return state;
  throw new Error('a witness keeps no state');
}

/** A temporary directory that is removed when the test ends. */
export function scratch(t: Test): string {
  const path = mkdtempSync(join(tmpdir(), 'kvd-store-'));
  t.teardown(() => rmSync(path, { recursive: true, force: true }));
  return path;
}

/** Random numbers from 0 to 1, the same for the same seed (mulberry32). */
export function randomFrom(seed: number): () => number {
  let state = seed;
  return () => {
    state = (state + 0x6d2b79f5) | 0;
    let h = Math.imul(state ^ (state >>> 15), 1 | state);
    h = (h + Math.imul(h ^ (h >>> 7), 61 | h)) ^ h;
    return ((h ^ (h >>> 14)) >>> 0) / 2 ** 32;
  };
}

export const bytes = (text: string): Uint8Array => Buffer.from(text);
export const text = (value: Uint8Array): string => Buffer.from(value).toString();

export function entry(slot: number, content: string, chosen = false): SlotEntry {
  return { slot, ballot: BALLOT, value: { type: 'batch', bytes: bytes(content) }, chosen };
}

export function persist(entries: readonly SlotEntry[], more: Partial<Persist> = {}): Persist {
  return { entries, ...more };
}

const NO_ORIGIN = { session: 0, sequence: 0, lowestUnanswered: 0 };

export function put(key: string, value: string, origin = NO_ORIGIN): Command {
  return { type: 'put', origin, key: bytes(key), value: bytes(value) };
}

/** Puts empty values in one transaction, which fills a state much faster than a command for each key. */
export function putAll(keys: readonly string[]): Command {
  const value = bytes('');
  const success = keys.map((key) => ({ type: 'put', key: bytes(key), value, lease: 0 }) as const);
  return { type: 'txn', origin: NO_ORIGIN, compares: [], success, failure: [] };
}

export function del(key: string, origin = NO_ORIGIN): Command {
  return { type: 'delete', origin, key: bytes(key) };
}

export function delRange(from: string, to: string, origin = NO_ORIGIN): Command {
  return { type: 'delete-range', origin, from: bytes(from), to: bytes(to) };
}

export function keyed(key: string, command: Command): Command {
  return { type: 'keyed', idempotencyKey: bytes(key), command: encodeCommand(command) };
}

export function batch(commands: readonly Command[], clusterMs = 0): Value {
  const encoded: Batch = {
    ballot: { counter: 1, replicaId: 1 },
    clusterMs,
    wallMs: 0,
    commands: commands.map((command) => encodeCommand(command)),
  };
  return { type: 'batch', bytes: encodeBatch(encoded) };
}

/** Applies the value in the next slot. */
export async function apply(state: KvStateMachine, value: Value): Promise<readonly CommandResult[]> {
  await new Promise<void>((resolve, reject) => {
    const ready = state.prepare(value, (error) => (error === null ? resolve() : reject(error)));
    if (ready) resolve();
  });
  return state.apply(state.appliedThrough + 1, value);
}

export function run(
  state: KvStateMachine,
  commands: readonly Command[],
  clusterMs = 0,
): Promise<readonly CommandResult[]> {
  return apply(state, batch(commands, clusterMs));
}

export async function flush(state: KvStateMachine): Promise<void> {
  state.captureSnapshot();
  await call<void>((done) => state.persistSnapshot(done));
}

export function scanRequest(more: Partial<ScanRequest> = {}): ScanRequest {
  return {
    type: 'scan',
    timeoutMs: 1000,
    consistency: 'stale',
    from: bytes(''),
    to: bytes(''),
    limit: 0,
    keysOnly: false,
    countOnly: false,
    revision: 0,
    reverse: false,
    ...more,
  };
}

export function scanPage(state: KvStateMachine, more: Partial<ScanRequest> = {}): Promise<ScanPage> {
  return call<ScanPage>((done) => state.scan(scanRequest(more), done));
}

/** All pages of a scan. */
export async function scanAll(state: KvStateMachine, more: Partial<ScanRequest> = {}): Promise<Entry[]> {
  const entries: Entry[] = [];
  for (let rest = more; ;) {
    const { entries: found, next } = await scanPage(state, rest);
    entries.push(...found);
    if (next === null) return entries;
    rest = { ...more, [more.reverse === true ? 'to' : 'from']: next };
  }
}

export async function readSnapshot(reader: SnapshotReader, bytesMax = 1000): Promise<Uint8Array[]> {
  const chunks: Uint8Array[] = [];
  for (;;) {
    const chunk = await call<Uint8Array | null>((done) => reader.next(bytesMax, done));
    if (chunk === null) return chunks;
    chunks.push(chunk);
  }
}

export async function install(
  state: KvStateMachine,
  chunks: readonly Uint8Array[],
  slot: number,
): Promise<void> {
  const installer = state.createInstaller();
  for (const chunk of chunks) await call<void>((done) => installer.write(chunk, done));
  await call<void>((done) => installer.finish(slot, done));
}

/** The state of a directory that does not belong to a witness. */
export function kvStateOf<State extends KvStateMachine>(state: State | WitnessState): State {
  if ('revision' in state) return state;
  throw new Error('a witness keeps no state');
}
