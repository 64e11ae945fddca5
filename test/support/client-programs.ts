/**
 * A cluster, plus client programs in separate processes, for tests that kill and pause both at
 * random. KVD_TEST_SEED=… reproduces a test run.
 */
import { type ChildProcessByStdio, spawn } from 'node:child_process';
import path from 'node:path';
import type { Readable, Writable } from 'node:stream';
import type { KvdClient } from '@kvd/client';
import type { Test } from 'tap';
import { root, startCluster, type TestCluster } from './cluster.js';
import { seededRandom, testSeed } from './random.js';

export type ClientProgram = ChildProcessByStdio<Writable, Readable, null>;

export interface ClientTestBed {
  readonly random: () => number;
  readonly cluster: TestCluster;
  readonly kv: KvdClient;
  /** Starts `test/SCRIPT ENDPOINTS ARGS…`. */
  readonly run: (script: string, ...args: readonly string[]) => ClientProgram;
}

export async function startClientTestBed(t: Test): Promise<ClientTestBed> {
  const seed = testSeed();
  t.comment(`KVD_TEST_SEED=${seed}`);
  const cluster = await startCluster({ replicas: 3 });
  t.teardown(() => cluster.close());
  const kv = await cluster.connect();
  t.teardown(() => kv.close());
  const run = (script: string, ...args: readonly string[]): ClientProgram => {
    const words = [path.join(root, 'test', script), cluster.endpoints.join(','), ...args];
    const child = spawn(process.execPath, words, { stdio: ['pipe', 'pipe', 'inherit'] });
    t.teardown(() => child.kill('SIGKILL'));
    return child;
  };
  return { random: seededRandom(seed), cluster, kv, run };
}
