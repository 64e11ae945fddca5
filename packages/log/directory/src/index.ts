/** @kvd/log-directory: opens, formats and verifies the directory of a replica's log. It knows nothing about keys. */
export * from './directory-disk.js';
export * from './directory-lock.js';
export * from './directory.js';
export * from './file-disk.js';
export * from './identity-file.js';
export * from './log-copy.js';
export * from './new-cluster.js';
export * from './open-helpers.js';
export * from './repairs.js';
export * from './survivor-log.js';
export * from './verify/probe-disk.js';
export * from './verify/reader-process.js';
export * from './verify/verification.js';
export * from './verify/verifier.js';
export * from './verify/verify-child.js';
export * from './verify/verify-log.js';
export * from './volume-root.js';
