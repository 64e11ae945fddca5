/**
 * A level says which commands and configurations a version understands (PROTOCOL, "Levels"). A cluster has
 * the highest level that all its members understand; the configuration contains it. A command that needs a
 * level enters the log only where the configuration of its slot has that level. By level and release:
 *
 *     0   0.1.0   what the first release has
 *     1   0.2.0   a put that keeps the key's lease
 *     2   0.2.0   tokens and rights
 *     3   0.2.0   replicas tell each other of their work, and read the history backwards
 *     4   0.2.0   leases with ids that clients choose, compares of ranges
 *     5   0.3.0   replies that tell how far slots are chosen, transactions with many ranges, numbered tokens,
 *                 heartbeats that overtake values, journals and queues, roles and passwords
 *     6   0.4.0   jobs that the state dispatches, quotas, a week of history
 *     7   0.5.0   what is new since then: each constant of this level says what needs it
 */

/** The level that tokens need. */
export const TOKENS_LEVEL = 2;

/** Replicas of this level take messages between their owners. */
export const OWNERS_LEVEL = 3;

/** The level that a read of the history backwards needs. */
export const BACKWARDS_LEVEL = 3;

/** The level of compares of ranges, and of leases with ids that clients choose. */
export const RANGES_LEVEL = 4;

/** Replicas of this level say in a reply how far slots are chosen, and ask to be told of new ones at once. */
export const PROMPT_LEVEL = 5;

/** Replicas of this level take heartbeats on the connection that they dialled themselves. */
export const AHEAD_LEVEL = 5;

/** The level of transactions with many ranges, and of batches with more than 16. */
export const MANY_RANGES_LEVEL = 5;

/** From this level on, tokens have a number of their own, and their holders leave room for others. */
export const IDENTITY_LEVEL = 5;

/** The level of everything that gives numbers: journals, and the orders of queues. */
export const JOURNALS_LEVEL = 5;

/** The level of roles, passwords, and rights by range. */
export const ROLES_LEVEL = 5;

/** From this level on, a client can ask for the level of the cluster. */
export const CLUSTER_VERSION_LEVEL = 7;

/** The level of queues whose jobs the state hands out, with ids that nobody chooses. */
export const JOBS_LEVEL = 6;

/** From this level on, the history of what programs keep (programs.ts) has a compact revision of its own. */
export const HISTORY_LEVEL = 6;

/** From this level on, the history has the cluster's time, and revisions are found by theirs. */
export const TIMES_LEVEL = 6;

/**
 * The level of what etcd's users need: a put that keeps the value of its key, leases for tokens that may write nothing, and
 * a count of the changes of rights.
 */
export const ETCD_LEVEL = 6;

/** From this level on, the state counts the keys of each token, and tokens can have a quota. */
export const QUOTAS_LEVEL = 6;

/**
 * From this level on, queues ignore malformed records, each step of a job is a key of its own, an attempt counts only once
 * its handler has started, and the jobs of a schedule count against a quota (JOBS.md).
 */
export const STRICT_QUEUES_LEVEL = 7;

/** The level of guarded commands, whose preconditions are checked where they are applied. */
export const GUARDS_LEVEL = 7;

/** The highest level that this version understands. */
export const LEVEL = 7;
