export { applyErrorText, loggedCommandText } from './apply-findings.js';
export { findings } from './findings.js';
export { historySentence, mebibytes } from './replica-findings.js';
export type { Finding, Health, ReplicaHealth, Severity } from './health.js';
