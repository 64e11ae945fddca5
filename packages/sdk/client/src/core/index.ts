/** @kvd/client/core: the client's request state machine, without I/O or timers. The simulator runs it too. */
export * from './command-sender.js';
export * from './log-call.js';
export * from './operation.js';
export * from './query-sender.js';
export * from './revision-floor.js';
export * from './sender.js';
export * from './session.js';
export * from './task.js';
