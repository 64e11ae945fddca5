/**
 * What runs around every replica, whichever service is on its log: the peer mesh, the ticks, the marker files, the
 * handling of a full or failing disk, and the metrics of the log. The daemon and kvd/log each add their service and their
 * port, and decide the order of startup and shutdown.
 */
import { performance } from 'node:perf_hooks';
import type { LogStatus, LogStore, ReplicaFailure, ReplicaListeners, TransportHandler } from '@kvd/log-core';
import type { Repair } from '@kvd/log-directory';
import { asStoreError } from '@kvd/storage';
import type { DuplicateIncarnationReport, PeerMesh } from '@kvd/transport';
import { LogMetrics, type StorePart } from './metrics/log-metrics.js';
import { createMesh, type MeshPorts } from './create-mesh.js';
import type { HostOptions } from './options/host-options.js';
import { DirectoryMarkers, type DirectoryMarkersPorts } from './storage/directory-markers.js';
import { DiskSpaceMonitor, freeBytes } from './storage/disk-space.js';
import { ObservedLog, secondsSince } from './storage/observed-log.js';
import type { ReplicaDirectory } from './storage/replica-directory.js';
import { StorageGuard, type StorageGuardPorts } from './storage/storage-guard.js';
import { systemClock } from './time/clock.js';
import { SlownessMeter } from './time/slowness.js';
import { type Ticked, Ticker, type TickMeter } from './time/ticker.js';

type HostedReplica = TransportHandler &
  StorageGuardPorts['replica'] & {
    slowMs: number;
    memberAddresses(): string[];
    status(): Pick<LogStatus, 'id' | 'incarnation' | 'address' | 'clusterId' | 'members'>;
  };

export interface ReplicaHostPorts extends MeshPorts, Omit<DirectoryMarkersPorts, 'status'> {
  /** The replica depends on the host, and is created after it. This is not called before then. */
  replica(): HostedReplica;
  /** True if a full disk, and not corruption, has caused this failure of the state. */
  isCausedByFullDisk(error: Error): boolean;
  /** For the service's own measurements. */
  readonly observer?: {
    onLogWriteStart(): void;
    onLogWritten(seconds: number): void;
    onStateFlushed(seconds: number): void;
  };
}

/** The part of GET /v1/status that only the host knows. */
export interface HostStatus {
  /** The cluster version that a release must support to open the directory. */
  readonly dataLevel: number;
  /** The free space in bytes if the replica has released its reserve, and otherwise null. */
  readonly roomLeftBytes: number | null;
  /** Replica ids under which two processes are running, on copies of one data directory. */
  readonly twins: readonly DuplicateIncarnationReport[];
  readonly repairs: readonly Repair[];
  /** Which damaged slots wait for a peer's copy, and what to do. Null if there are none. */
  readonly unrepairedDamage: string | null;
}

export class ReplicaHost {
  readonly mesh: PeerMesh;
  readonly markers: DirectoryMarkers;
  readonly diskSpace: DiskSpaceMonitor;
  readonly metrics: LogMetrics;
  readonly #options: HostOptions;
  readonly #directory: ReplicaDirectory['opened'];
  readonly #ports: ReplicaHostPorts;
  readonly #slowness: SlownessMeter;
  #guard: StorageGuard | null = null;
  #ticker: Ticker | null = null;
  #hasStateFailedOnFullDisk = false;
  #unrepairedDamage: string | null = null;

  constructor(options: HostOptions, directory: ReplicaDirectory, ports: ReplicaHostPorts) {
    const { certificates } = ports.asker;
    this.#options = options;
    this.#directory = directory.opened;
    this.#ports = ports;
    this.mesh = createMesh(options, directory, ports);
    this.markers = new DirectoryMarkers(directory.opened, options, {
      ...ports,
      status: () => ports.replica().status(),
    });
    this.diskSpace = new DiskSpaceMonitor(directory.opened);
    this.metrics = new LogMetrics({
      peers: () => this.mesh.stats(),
      slowMs: () => ports.replica().slowMs,
      diskSpace: () => this.diskSpace.read(),
      ...(certificates !== null && { tls: () => certificates.report() }),
    });
    this.#slowness = new SlownessMeter((slowMs) => {
      ports.replica().slowMs = slowMs;
    });
  }

  /** The replica must write its log through the result. */
  observe(log: LogStore): LogStore {
    const { observer } = this.#ports;
    return new ObservedLog(log, {
      onWriteStart: (nowMs) => {
        this.#slowness.onWriteStart(nowMs);
        observer?.onLogWriteStart();
      },
      onWritten: (entries, bytes, seconds, nowMs) => {
        this.#slowness.onWriteEnd(nowMs);
        observer?.onLogWritten(seconds);
        this.metrics.onLogWritten(entries, bytes, seconds);
        this.#guard?.onLogWritten();
      },
      onFailure: (error) => {
        this.#slowness.onWriteEnd(performance.now());
        this.#onStoreError('log', error);
      },
    });
  }

  /** Returns the listeners for the replica. Each calls the service's listener of the same name, if there is one. */
  listeners(service: Omit<ReplicaListeners, 'onCluster' | 'onStateWork' | 'onRepair'>): ReplicaListeners {
    return {
      ...service,
      onCluster: (clusterId) => this.markers.recordClusterId(clusterId),
      onStateWork: (work) => {
        const startMs = performance.now();
        return (error) => {
          if (error !== null) this.#onStoreError('state', error);
          else if (work === 'snapshot') this.#onStateFlushed(secondsSince(startMs));
        };
      },
      // A rebuild of the state counts as a repair of corruption, unless a full disk caused it.
      onRepair: (part, reason) => {
        if (part !== 'state' || !this.#hasStateFailedOnFullDisk) this.markers.recordRepair(part, reason);
      },
      onUnrepairedDamage: (message) => {
        this.#unrepairedDamage = message;
        this.metrics.counts.hasUnrepairedDamage = message !== null;
        service.onUnrepairedDamage?.(message);
      },
      onHistoryLost: (message) => {
        this.markers.recordRepair('history', message);
        service.onHistoryLost?.(message);
      },
      onFailure: (failure) => {
        service.onFailure?.(failure);
        this.#onFailure(failure);
      },
    };
  }

  /** Called once the replica exists, and before it starts. */
  startGuard(): void {
    const ports = this.#ports;
    this.#guard = new StorageGuard({
      replica: ports.replica(),
      setReserve: (isHeld) => this.#directory.setReserve(isHeld),
      markLogCorrupt: (reason) => this.markers.markLogCorrupt(reason),
      freeBytes: () => freeBytes(this.#options.dataDirectory),
      freeBytesOnReserve: () => this.diskSpace.freeBytesOnReserve,
      clock: systemClock,
      log: (...event) => ports.trace.event(...event),
      shutDown: (reason) => ports.shutDown(reason, 'storage'),
    });
  }

  startTicking(replica: Ticked, meters: readonly TickMeter[]): void {
    this.#ticker = new Ticker(this.#options.tickMs, replica, [this.#slowness, ...meters]);
    this.#ticker.start();
  }

  /** True from the first log write that fails for lack of space until the next one that succeeds. */
  get isDiskFull(): boolean {
    return this.#guard?.isDiskFull ?? false;
  }

  status(): HostStatus {
    return {
      dataLevel: this.#directory.requiredClusterVersion(),
      roomLeftBytes: this.diskSpace.freeBytesOnReserve,
      twins: this.mesh.duplicateReports,
      repairs: this.#directory.repairs(),
      unrepairedDamage: this.#unrepairedDamage,
    };
  }

  /** Called before the replica stops. The ticks and the mesh continue, because a leader needs them to hand over. */
  beginShutdown(): void {
    this.#guard?.stop();
    this.#ports.asker.certificates?.stop();
  }

  /** Called after the replica has stopped. */
  close(): void {
    this.#ticker?.stop();
    this.mesh.close();
  }

  #onStateFlushed(seconds: number): void {
    this.metrics.stateFlushes.observe(seconds);
    this.#ports.observer?.onStateFlushed(seconds);
  }

  #onStoreError(part: StorePart, error: Error): void {
    this.metrics.counts.failures[part] += 1;
    this.#guard?.onStoreError(error);
  }

  #onFailure(failure: ReplicaFailure): void {
    if (failure.kind === 'removed') return this.markers.onRemoved(failure.slot);
    if (failure.kind === 'state') {
      this.#hasStateFailedOnFullDisk = this.#ports.isCausedByFullDisk(failure.error);
      if (this.#hasStateFailedOnFullDisk) this.#guard?.onStoreError(asStoreError(failure.error));
    }
    this.#guard?.onFailure(failure);
  }
}
