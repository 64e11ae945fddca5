/**
 * kvd/test: real clusters for testing applications that use kvd.
 *
 *     await using cluster = await startCluster({ replicas: 3 });
 *     const kv = await cluster.connect();
 *     await cluster.kill(await cluster.leader());
 */
export { type AdvanceOptions, type ClusterOptions, startCluster, TestCluster } from './cluster.js';
