/** What the launchers of local clusters share. Each chooses its own flags, port range and condition for readiness. */
export * from './loopback.js';
export * from './child-process.js';
export * from './environment.js';
