/**
 * kvd/replica: embeds a replica of a cluster in your own program.
 *
 *     import { startReplica } from 'kvd/replica';
 *     const replica = await startReplica({ data: 'data/kvd' });
 *     const kv = await replica.connect();
 *     await kv.put('a', '1');
 *     await replica.stop();
 *
 * The manual is docs/guide/EMBED.md.
 */
export type { KvdSettings, LogTarget, ReplicaOptions } from './options.js';
export { type ProgramClientOptions, type Replica, startReplica } from './replica.js';
export type { ReplicaReport } from './report.js';
