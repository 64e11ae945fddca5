/** The pages of the API reference, and which declarations belong on each. */

/** The entry points that programs import, with the source of each in packages/. */
export const ENTRY_POINTS = {
  kvd: 'sdk/client/src/index.ts',
  'kvd/log': 'log/library/src/index.ts',
  'kvd/log/test': 'verify/sim/src/simulate.ts',
  'kvd/replica': 'store/embed/src/index.ts',
  'kvd/test': 'sdk/test-cluster/src/index.ts',
  'kvd/otel': 'sdk/otel/src/index.ts',
  'kvd/level': 'sdk/level/src/index.ts',
};

export interface Section {
  /** The only section of a page needs none. */
  readonly title?: string;
  readonly module: keyof typeof ENTRY_POINTS;
  /** Matches `FILE#NAME` of its declarations. A section without it takes the rest of the module. */
  readonly pattern?: RegExp;
  /** The declarations that a reader needs first. The others follow in alphabetical order. */
  readonly first: readonly string[];
}

export interface Page {
  readonly file: string;
  readonly title: string;
  readonly topic: string;
  /** The pages of docs/guide that explain it. */
  readonly guides: readonly string[];
  readonly sections: readonly Section[];
}

export const PAGES: readonly Page[] = [
  {
    file: 'log.md',
    title: 'Log API',
    topic: 'the replicated log, its client, and simulation testing of a state machine',
    guides: ['STATE-MACHINE', 'LOG-CLIENTS', 'LOG-IN-PRODUCTION', 'LOG-RECOVERY', 'LOG-INSPECTION'],
    sections: [
      {
        title: 'The replicated log',
        module: 'kvd/log',
        first: ['openLog', 'Machine', 'Log', 'OpenLogOptions'],
      },
      {
        title: 'The client of a log',
        module: 'kvd',
        pattern: /\/log-client\./,
        first: ['connectLog', 'LogClient'],
      },
      { title: 'Simulation testing', module: 'kvd/log/test', first: ['simulate'] },
    ],
  },
  {
    file: 'client.md',
    title: 'Client API',
    topic: 'connecting, keys, transactions, watches, leases and errors',
    guides: ['KEYS', 'WATCHES'],
    sections: [
      {
        title: 'The client',
        module: 'kvd',
        pattern: /#(connect|ConnectOptions|TlsOptions|KvdClient|CloseOptions)$/,
        first: ['connect', 'ConnectOptions', 'KvdClient'],
      },
      { title: 'Reads and writes', module: 'kvd', first: ['Entry'] },
      {
        title: 'Transactions',
        module: 'kvd',
        pattern: /\/txn[.-]|\/commands\.|\/operations\/(operations|put|add|append|delete)\./,
        first: ['TxnBuilder', 'compare', 'op'],
      },
      {
        title: 'Watches and mirrors',
        module: 'kvd',
        pattern: /\/(watch|mirror)\/|#WatchOptions/,
        first: ['Watch', 'WatchEvent', 'Mirror'],
      },
      { title: 'Leases and keep-alive', module: 'kvd', pattern: /\/lease\./, first: ['Leases', 'Lease'] },
      { title: 'Erasing data', module: 'kvd', pattern: /\/erasure/, first: ['EraseTarget', 'EraseOptions'] },
      {
        title: 'Errors and outcomes',
        module: 'kvd',
        pattern: /\/(errors|outcome)\.|#(ERRORS|ErrorCode|Outcome)$/,
        first: ['KvdError'],
      },
      {
        title: 'For authors of libraries',
        module: 'kvd',
        pattern: /^socket\/|\/connection\/|\/(checks|caller)\./,
        first: ['parseEndpoints', 'TracedRequest'],
      },
    ],
  },
  {
    file: 'coordination.md',
    title: 'Coordination API',
    topic: 'locks, elections, semaphores, service discovery, journals and replicated objects',
    guides: ['COORDINATION', 'OBJECTS'],
    sections: [
      {
        title: 'Locks, elections and semaphores',
        module: 'kvd',
        pattern: /\/ownership\//,
        first: ['Locks', 'Lock', 'Election', 'Leadership', 'Semaphore', 'Permit', 'Fenced'],
      },
      { title: 'Service discovery', module: 'kvd', pattern: /\/groups\//, first: ['Group', 'Membership'] },
      { title: 'Journals', module: 'kvd', pattern: /\/journal\/|#Journal/, first: ['Journal'] },
      {
        title: 'Replicated objects',
        module: 'kvd',
        pattern: /\/replicate\//,
        first: ['ReplicateOptions', 'Replicated'],
      },
    ],
  },
  {
    file: 'jobs.md',
    title: 'Jobs API',
    topic: 'job queues, workers, schedules and workflows',
    guides: ['JOBS', 'JOB-FAILURES', 'WORKFLOWS'],
    sections: [
      {
        module: 'kvd',
        pattern: /\/(jobs|queue|json)\/|\/operations\/[\w-]*(enqueue|job|wait|step)|#Queue/,
        first: ['Queue', 'EnqueueOptions', 'WorkOptions', 'Worker', 'Job'],
      },
    ],
  },
  {
    file: 'replica.md',
    title: 'Embedded replica API',
    topic: 'running a replica inside your program',
    guides: ['EMBED'],
    sections: [{ module: 'kvd/replica', first: ['startReplica', 'Replica', 'ReplicaOptions'] }],
  },
  {
    file: 'test.md',
    title: 'Test cluster API',
    topic: 'real clusters in your tests',
    guides: ['TEST-CLUSTERS'],
    sections: [{ module: 'kvd/test', first: ['startCluster', 'ClusterOptions', 'TestCluster'] }],
  },
  {
    file: 'otel.md',
    title: 'OpenTelemetry API',
    topic: 'tracing requests, jobs and workflows',
    guides: ['MONITORING'],
    sections: [{ module: 'kvd/otel', first: ['instrument'] }],
  },
  {
    file: 'level.md',
    title: 'Level API',
    topic: 'kvd as an `abstract-level` database',
    guides: ['EMBED'],
    sections: [{ module: 'kvd/level', first: ['KvdLevel'] }],
  },
];
