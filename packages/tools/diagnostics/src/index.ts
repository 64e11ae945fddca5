/** Cluster health checks, shared by `kvctl status` and the web console (findings.ts). */
export { applyErrorText, loggedCommandText } from './apply-findings.js';
export { findings } from './findings.js';
export { historySentence, mebibytes } from './replica-findings.js';
export type { Finding, Health, ReplicaHealth, Severity } from './health.js';
