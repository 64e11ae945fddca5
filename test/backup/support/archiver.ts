/** Runs `kvctl archive run` as a process that a test can kill, and helps to compare restored data with the original. */
import { ArchiveDirectory } from '@kvd/archive';
import type { KvdClient } from '@kvd/client';
import { ARCHIVED_LOG } from '@kvd/log-library/archive';
import { readStoreArchive } from '@kvd/recovery';
import { type ChildProcess, spawn } from 'node:child_process';
import { createHash } from 'node:crypto';
import { once } from 'node:events';
import path from 'node:path';
import { freePorts } from '@kvd/processes';
import type { Test } from 'tap';
import { jsonLines, kvctlBin, runProgram, type RunResult, type TestCluster } from '../../support/cluster.js';
import { KvdProcess, until } from '../../support/kvd-process.js';

export class Archiver {
  readonly directory: string;
  /** The events of all runs, as JSON lines. */
  stdout = '';
  stderr = '';
  /** The program that the next start() runs. */
  program = kvctlBin;
  #child: ChildProcess | null = null;

  constructor(
    t: Test,
    private readonly endpoints: readonly string[],
    private readonly flags: readonly string[] = [],
    parent = t.testdir({}),
  ) {
    this.directory = path.join(parent, 'archive');
    t.teardown(() => this.end('SIGKILL'));
  }

  start(...more: readonly string[]): void {
    const words = [
      '-e',
      this.endpoints.join(','),
      '-o',
      'json',
      ...this.flags,
      'archive',
      'run',
      this.directory,
    ];
    const child = spawn(process.execPath, [this.program, ...words, ...more], {
      stdio: ['ignore', 'pipe', 'pipe'],
    });
    child.stdout.on('data', (bytes: Buffer) => (this.stdout += bytes.toString()));
    child.stderr.on('data', (bytes: Buffer) => (this.stderr += bytes.toString()));
    this.#child = child;
  }

  /** Sends the signal and waits. Returns the exit code, or the signal that terminated the process. */
  async end(signal: NodeJS.Signals): Promise<number | string | null> {
    const child = this.#child;
    if (child === null) return null;
    if (child.exitCode === null && child.signalCode === null) {
      child.kill(signal);
      await once(child, 'close');
    }
    return child.exitCode ?? child.signalCode;
  }

  events(name: string): Record<string, unknown>[] {
    return jsonLines(this).filter(({ event }) => event === name);
  }

  kvctl(...words: readonly string[]): Promise<RunResult> {
    const [verb = '', ...rest] = words;
    return runProgram(kvctlBin, ['-o', 'json', 'archive', verb, this.directory, ...rest]);
  }

  async status(): Promise<Record<string, unknown>> {
    const { stdout, stderr } = await this.kvctl('status');
    return stdout === '' ? { stderr } : (jsonLines({ stdout })[0] ?? {});
  }

  /**
   * Waits until the archive has this revision, or this index of kvd/log. Reads the directory directly, which is faster than starting a process.
   */
  async until(revision: number): Promise<void> {
    const has = async (): Promise<boolean> => {
      const directory = new ArchiveDirectory(this.directory);
      const report = await readStoreArchive(directory)
        .catch(() => ARCHIVED_LOG.read(directory))
        .catch(() => null);
      return (report?.windows.at(-1)?.revision ?? -1) >= revision;
    };
    await until(has, `revision ${revision} in the archive`, () => this.stdout + this.stderr);
  }
}

/**
 * The store's contents at a revision, one line for each key. Keys with a lease are omitted, because the lease may
 * expire before they are read.
 */
export async function contentOf(kv: KvdClient, revision?: number): Promise<readonly string[]> {
  const lines: string[] = [];
  for await (const entry of kv.scan(revision === undefined ? {} : { revision })) {
    const { key, value, createRevision, modRevision, version, lease } = entry;
    const hash = createHash('sha256').update(value).digest('hex').slice(0, 16);
    if (lease === 0) lines.push([key, createRevision, modRevision, version, hash].join(' '));
  }
  return lines;
}

/** Restores the archive to a cluster of one replica, and returns what `read` finds there. */
export async function restored<T>(
  t: Test,
  cluster: TestCluster,
  archiver: Archiver,
  moment: readonly string[],
  read: (kv: KvdClient, said: Record<string, unknown>) => Promise<T>,
): Promise<T> {
  const [port = 0] = await freePorts(1);
  const data = path.join(archiver.directory, '..', `restored-${port}`);
  const peers = `1=127.0.0.1:${port}`;
  const ran = await archiver.kvctl('restore', ...moment, '--data', data, '--peers', peers);
  t.equal(ran.code, 0, ran.stderr);
  const replica = new KvdProcess(t, ['--id', '1', '--data', path.join(data, 'replica-1')]);
  await replica.ready();
  const kv = await cluster.connect(`127.0.0.1:${port}`);
  try {
    return await read(kv, jsonLines(ran)[0] ?? {});
  } finally {
    await kv.close();
    await replica.kill('SIGKILL');
  }
}
