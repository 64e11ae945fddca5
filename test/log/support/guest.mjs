// Uses kvd/log in every way that ends, and checks that the process is as it was. It must print nothing, and exit by itself.
import assert from 'node:assert/strict';
import { once } from 'node:events';
import { readdirSync, readlinkSync } from 'node:fs';
import { createRequire } from 'node:module';
import { connect } from 'node:net';
import v8 from 'node:v8';

function surroundings() {
  // Node.js defines some globals when they are first read. It warns about reading `localStorage`.
  for (const name of Object.getOwnPropertyNames(globalThis))
    if (name !== 'localStorage') void globalThis[name];
  const builtIns = [
    globalThis,
    Promise,
    Promise.prototype,
    Error,
    Date,
    Math,
    JSON,
    Object.prototype,
    Array.prototype,
    Buffer,
  ];
  return {
    builtIns: builtIns.map((each) => Object.entries(Object.getOwnPropertyDescriptors(each))),
    listeners: process
      .eventNames()
      .filter((name) => name !== 'warning')
      .map((name) => [name, process.listenerCount(name)]),
    // This number depends on the flags of V8.
    flags: v8.cachedDataVersionTag(),
    environment: { ...process.env },
  };
}

function openFiles() {
  if (process.platform !== 'linux') return [];
  return readdirSync('/proc/self/fd').flatMap((fd) => {
    try {
      return [readlinkSync(`/proc/self/fd/${fd}`)];
    } catch {
      return [];
    }
  });
}

const before = surroundings();
const { openLog, KvdError } = await import('kvd/log');
assert.equal(createRequire(import.meta.url)('kvd/log').openLog, openLog);

const ports = process.argv.slice(2).map(Number);
const peers = Object.fromEntries(ports.map((port, i) => [i + 1, `127.0.0.1:${port}`]));
const newMachine = () => ({
  apply: (command) => command.length,
  snapshot: () => [Buffer.of(1)],
  restore: (chunks) => Array.fromAsync(chunks),
});
const open = (id, options) =>
  openLog({
    id,
    peers,
    data: `guest/${id}`,
    log: 'guest.log',
    machine: newMachine(),
    snapshotSlots: 2,
    ...options,
  });
const logs = await Promise.all([1, 2].map((id) => open(id)));
for (let i = 0; i < 10; i++) assert.equal(await logs[i % 2].submit('abc', { timeoutMs: 600_000 }), 3);
await assert.rejects(open(1, { data: 'guest/same-port' }), KvdError);
assert.deepEqual(surroundings(), before);
await once(connect(ports[0], '127.0.0.1').resume(), 'connect');
await Promise.all(logs.map((log) => log.close()));

// The daemon would print a warning about this option. Without a quorum, the command is still pending at the close.
const alone = await open(1, { alpha: 17 });
await Promise.all([assert.rejects(alone.submit('abc', { timeoutMs: 600_000 })), alone.close()]);

process.removeAllListeners('warning');
const failing = await openLog({ data: 'guest/failing', machine: newMachine() });
const [[warning]] = await Promise.all([once(process, 'warning'), assert.rejects(failing.submit(null))]);
assert.ok(warning instanceof (await import('kvd')).KvdError);
assert.deepEqual(
  openFiles().filter((file) => file.includes('/guest')),
  [],
);
