/** `@kvd/protocol/machine`: what the replicas of `kvd/log` share with their clients. */
export * from './machine/client-frames.js';
export * from './machine/events.js';
export * from './machine/json-values.js';
export * from './machine/outcome.js';
export { Rejection } from './machine/rejection.js';
export * from './machine/values.js';
export * from './machine/status-query.js';
