/** Describes the machine on which a benchmark runs. */
import { closeSync, constants, openSync, readFileSync, rmSync, writeFileSync, writeSync } from 'node:fs';
import os from 'node:os';
import path from 'node:path';

export interface Machine {
  readonly cpu: string;
  readonly cores: number;
  readonly memoryGiB: number;
  readonly kernel: string;
  readonly node: string;
  /** The file system of the data directories. It decides what a sync costs: on tmpfs, nothing. */
  readonly filesystem: string;
  /** The one-minute load average at the start of the run. */
  readonly loadBefore: number;
  readonly loadAfter?: number;
}

export function describeMachine(directory: string): Machine {
  return {
    cpu: os.cpus()[0]?.model ?? 'unknown',
    cores: os.availableParallelism(),
    memoryGiB: Math.round(os.totalmem() / 2 ** 30),
    kernel: os.release(),
    node: process.versions.node,
    filesystem: filesystemOf(directory),
    loadBefore: loadAverage(),
  };
}

export function loadAverage(): number {
  return os.loadavg()[0] ?? 0;
}

export function formatMachine(machine: Machine): string {
  const { cpu, cores, memoryGiB, kernel, node, filesystem, loadBefore, loadAfter } = machine;
  const atEnd = loadAfter === undefined ? '' : `, at the end ${loadAfter.toFixed(1)}`;
  const lines = [
    `${cores} cores (${cpu}), ${memoryGiB} GiB, Linux ${kernel}, Node.js ${node}, data on ${filesystem}`,
    `load average at the start ${loadBefore.toFixed(1)}${atEnd}`,
  ];
  if (loadBefore > cores / 4) lines.push('The machine is busy, so the results are unreliable.');
  return lines.join('\n');
}

/** The median time of a synced write into room that was written before, which is how a write-ahead log writes. */
export function formatSyncTime(directory: string): string {
  const [pages, page, file] = [501, Buffer.alloc(4096, 1), path.join(directory, 'sync-time')];
  writeFileSync(file, Buffer.alloc(pages * page.length), { flush: true });
  const descriptor = openSync(file, constants.O_WRONLY | constants.O_DSYNC);
  const timesMs = Float64Array.from({ length: pages }, () => {
    const startMs = performance.now();
    writeSync(descriptor, page);
    return performance.now() - startMs;
  });
  closeSync(descriptor);
  rmSync(file);
  return `a sync takes ${Math.round(1_000 * (timesMs.sort()[pages >> 1] as number))} µs`;
}

function filesystemOf(directory: string): string {
  let closest = { mountPoint: '', type: 'unknown' };
  for (const line of readFileSync('/proc/mounts', 'utf8').split('\n')) {
    const [, mountPoint, type] = line.split(' ');
    if (mountPoint === undefined || type === undefined) continue;
    const contains = mountPoint === '/' || `${directory}/`.startsWith(`${mountPoint}/`);
    if (contains && mountPoint.length >= closest.mountPoint.length) closest = { mountPoint, type };
  }
  return closest.type;
}
