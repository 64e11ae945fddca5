/**
 * The floor: the least work that a replicated log must do in Node.js. It takes the arguments of member.ts.
 *
 * Member 1 always leads. It copies the commands of one turn into a batch, and streams that over TCP. Every member
 * checksums the stream, appends it with synced writes, and counts the bytes that are durable. A command succeeds when
 * a majority has it. There are no elections, encoding, state machine or recovery.
 */
import { once } from 'node:events';
import { constants } from 'node:fs';
import { type FileHandle, open, rm } from 'node:fs/promises';
import { connect, createServer, type Socket } from 'node:net';
import { crc32 } from 'node:zlib';
import { waitFor } from '../harness/wait.js';
import { type LoadedLog, serveLoad } from './load-server.js';

const FILE_BYTES = 16 * 1024 * 1024;
const KEPT_FILES = 4;
const OFFSET_BYTES = 8;

class SyncedStream {
  private unwritten: Uint8Array[] = [];
  private isWriting = false;
  private file: FileHandle | null = null;
  private fileNumber = 0;
  private durableBytes = 0;

  constructor(private readonly onDurable: (bytes: number) => void) {}

  append(chunk: Uint8Array): void {
    crc32(chunk);
    this.unwritten.push(chunk);
    if (!this.isWriting) void this.writeAll();
  }

  private async writeAll(): Promise<void> {
    this.isWriting = true;
    while (this.unwritten.length > 0) {
      if (this.file === null || this.durableBytes >= this.fileNumber * FILE_BYTES)
        this.file = await this.openNext();
      this.durableBytes += (await this.file.writev(this.unwritten.splice(0))).bytesWritten;
      this.onDurable(this.durableBytes);
    }
    this.isWriting = false;
  }

  private openNext(): Promise<FileHandle> {
    this.fileNumber += 1;
    void this.file?.close();
    void rm(String(this.fileNumber - KEPT_FILES), { force: true });
    return open(String(this.fileNumber), constants.O_WRONLY | constants.O_CREAT | constants.O_DSYNC);
  }
}

class Leader implements LoadedLog {
  readonly isLeader = true;
  private readonly stream = new SyncedStream((bytes) => this.onDurable(0, bytes));
  private readonly durableBytes: number[];
  private commands: Uint8Array[] = [];
  private callers: (() => void)[] = [];
  private readonly batches: { readonly end: number; readonly callers: readonly (() => void)[] }[] = [];
  private sentBytes = 0;

  constructor(private readonly followers: readonly Socket[]) {
    this.durableBytes = [0, ...followers.map(() => 0)];
    for (const [at, socket] of followers.entries())
      socket.on('data', (offsets: Buffer) =>
        this.onDurable(at + 1, offsets.readDoubleLE(offsets.length - OFFSET_BYTES)),
      );
  }

  submit(command: Uint8Array): Promise<void> {
    if (this.commands.push(command) === 1) setImmediate(() => this.sendBatch());
    return new Promise((resolve) => this.callers.push(resolve));
  }

  private sendBatch(): void {
    const batch = Buffer.concat(this.commands);
    this.sentBytes += batch.length;
    this.batches.push({ end: this.sentBytes, callers: this.callers });
    this.commands = [];
    this.callers = [];
    for (const socket of this.followers) socket.write(batch);
    this.stream.append(batch);
  }

  private onDurable(member: number, bytes: number): void {
    this.durableBytes[member] = bytes;
    const committed = this.durableBytes.toSorted((a, b) => a - b)[1] ?? 0;
    while ((this.batches[0]?.end ?? Number.POSITIVE_INFINITY) <= committed)
      for (const resolve of this.batches.shift()?.callers ?? []) resolve();
  }
}

function follow(port: number): LoadedLog {
  createServer({ noDelay: true }, (socket) => {
    const stream = new SyncedStream((bytes) => socket.write(new Uint8Array(Float64Array.of(bytes).buffer)));
    socket.on('data', (chunk: Buffer) => stream.append(chunk)).on('error', () => process.exit());
  }).listen(port, '127.0.0.1');
  return { isLeader: false, submit: () => Promise.reject(new Error('only member 1 takes commands')) };
}

function dial(port: number): Promise<Socket> {
  return waitFor(`the follower at port ${port}`, async () => {
    const socket = connect({ host: '127.0.0.1', port, noDelay: true });
    await once(socket, 'connect');
    return socket;
  });
}

const [id, peers = '', controlPort] = process.argv.slice(2);
const ports = peers.split(',').map((peer) => Number(peer.split(':').at(-1)));
const log =
  id === '1' ? new Leader(await Promise.all(ports.slice(1).map(dial))) : follow(ports[Number(id) - 1] ?? 0);
serveLoad(log, Number(controlPort));
