/** What the tests of inspectLog(), storedEntries() and replayLog() share. */
import { createHash } from 'node:crypto';
import { mkdtempSync, existsSync, readdirSync, readFileSync, rmSync, statSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { buffer, json } from 'node:stream/consumers';
import { type ApplyContext, type Log, type Machine, type Migrations, Rejection } from '@kvd/log-library';
import type { Test } from 'tap';
import { migrationsThrough } from '../../support/migrations.js';
import { PATIENT } from './counter-logs.js';

/** Its state depends on every command, its context and every migration. It rejects the commands that end in `!`. */
export class Digest implements Machine<string, number> {
  state = { index: 0, digest: '' };
  restoredAt: number | null = null;
  /** The digest after each command that this object has applied. */
  readonly digests = new Map<number, string>();

  readonly oldestVersion = 1;

  constructor(readonly version = 1) {}

  apply(command: string, context: ApplyContext): number {
    const isRejected = command.endsWith('!');
    if (!isRejected) this.mix(context.index, [command, context]);
    this.digests.set(context.index, this.state.digest);
    if (isRejected) throw new Rejection('too loud');
    return context.index;
  }

  get migrations(): Migrations {
    return migrationsThrough(this.version, ({ index, version }) => this.mix(index, version));
  }

  snapshot(): Uint8Array[] {
    return [Buffer.from(JSON.stringify(this.state))];
  }

  async restore(chunks: AsyncIterable<Uint8Array>, { index }: { index: number }): Promise<void> {
    this.state = (await json(chunks)) as Digest['state'];
    this.restoredAt = index;
  }

  private mix(index: number, input: unknown): void {
    const hash = createHash('sha1').update(JSON.stringify([this.state.digest, input]));
    this.state = { index, digest: hash.digest('hex') };
  }
}

export const textOf = (index: number): string => `<command ${index}>`;

/** Submits the commands one at a time, so that each has a slot of its own. */
export async function submitRange(log: Log<string, number>, first: number, last: number): Promise<void> {
  for (let index = first; index <= last; index += 1) await log.submit(textOf(index), PATIENT);
}

export async function backupOf(log: Log<string, number>): Promise<Buffer[]> {
  return [await buffer(await log.backup(PATIENT))];
}

export async function collect<Entry>(entries: AsyncIterable<Entry>): Promise<Entry[]> {
  const all: Entry[] = [];
  for await (const entry of entries) all.push(entry);
  return all;
}

export function emptyDirectory(t: Test): string {
  const directory = mkdtempSync(path.join(tmpdir(), 'kvd-log-'));
  t.teardown(() => rmSync(directory, { recursive: true, force: true }));
  return directory;
}

/** The paths of the files in a part of a log's directory whose names match. */
export function filesOf(data: string, part: string, pattern: RegExp): string[] {
  // The second copy of the command index is written among the snapshots, and then moved.
  return (part === 'snapshots' ? [part, 'log/index'] : [part])
    .map((name) => path.join(data, 'kvd-log', name))
    .flatMap((directory) =>
      (existsSync(directory) ? readdirSync(directory) : [])
        .filter((name) => pattern.test(name))
        .map((name) => path.join(directory, name)),
    );
}

/** A negative offset counts from the end. */
export function flipByte(file: string, offset: number): void {
  const bytes = readFileSync(file);
  const at = offset < 0 ? bytes.length + offset : offset;
  bytes.writeUInt8(bytes.readUInt8(at) ^ 1, at);
  writeFileSync(file, bytes);
}

export function damageCommand(data: string, index: number): void {
  for (const file of filesOf(data, 'log', /\.wal$/))
    for (let at = 0; (at = readFileSync(file).indexOf(textOf(index))) >= 0;) flipByte(file, at);
}

/** The name, the time of the last change and a hash of the contents of everything in a directory. */
export function fingerprintOf(directory: string): string[] {
  return ['.', ...readdirSync(directory, { recursive: true, encoding: 'utf8' })].sort().map((name) => {
    const file = path.join(directory, name);
    const info = statSync(file);
    const contents = info.isFile() && path.basename(name) !== 'reserve' ? readFileSync(file) : '';
    return `${name} ${info.ctimeMs} ${createHash('sha1').update(contents).digest('hex')}`;
  });
}
