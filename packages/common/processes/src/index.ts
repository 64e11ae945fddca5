/** How tests, drills and benchmarks run a local cluster: its processes, flags and ports, and a proxy for its links. */
export * from './child-process.js';
export * from './environment.js';
export * from './link-proxy.js';
export * from './loopback.js';
export * from './ports.js';
export * from './process-cluster.js';
export * from './replica-flags.js';
