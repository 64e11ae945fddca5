/** The Multi-Paxos core, without I/O. Start reading at node.ts. */
export * from './ballot.js';
export * from './configuration.js';
export type * from './context.js';
export type * from './election.js';
export type * from './input.js';
export * from './invariant.js';
export * from './membership.js';
export type * from './messages.js';
export * from './node.js';
export { type Envelope, type FetchRequest, withoutRole } from './outbox.js';
export { RetransmitTimer } from './retransmit-timer.js';
export type * from './read-rounds.js';
export type * from './ready.js';
export { RULES, type Rules } from './rules.js';
export * from './types.js';
export { sameConfiguration } from './value.js';
