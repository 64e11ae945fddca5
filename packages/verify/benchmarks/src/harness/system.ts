/** Describes a system under test (kvd, etcd, …): how its members are started and probed. */
import type { CommandLine, Sandbox } from './sandbox.js';

export type SystemName = 'kvd' | 'etcd' | 'zookeeper' | 'nats' | 'redis';

export interface Member {
  /** From 1 on. */
  readonly id: number;
  readonly directory: string;
  /** HOST:PORT of the client port. */
  readonly address: string;
  /** Free ports. A system uses those that it needs. */
  readonly ports: {
    readonly client: number;
    readonly peer: number;
    /** For kvd's etcd API, ZooKeeper's leader election, or the monitoring API of NATS. */
    readonly extra: number;
  };
}

export interface System {
  readonly name: SystemName;
  /** The name of its usual Node.js client library. */
  readonly client: string;
  /** Which writes it syncs to disk, for the report. */
  readonly synced: string;
  /** The number of members. */
  readonly size: number;
  /** Whether it is also measured with more members. */
  readonly isResizable: boolean;
  /** Describes each required program that is not installed. */
  missingPrograms(): string[];
  version(sandbox: Sandbox): Promise<string | undefined>;
  /** Writes the member's configuration files, if it has any, and returns the command that starts it. */
  configure(member: Member, members: readonly Member[]): CommandLine;
  /** Resolves with false, or rejects, while the member does not serve requests. */
  isReady(member: Member): Promise<boolean>;
  findLeader(members: readonly Member[]): Promise<Member | undefined>;
}
