/** @kvd/archive: continuous archiving of the replicated log. It knows slots and base backups, but no service. */
export * from './archiver/archiver.js';
export type * from './archiver/ports.js';
export * from './errors.js';
export * from './files/archive-directory.js';
export * from './files/archive-lock.js';
export * from './files/end-block.js';
export * from './files/log-format.js';
export * from './files/log-reader.js';
export * from './files/maintenance.js';
export * from './files/read-archive.js';
export * from './files/recovery-windows.js';
export * from './files/segments.js';
export * from './files/verify-archive.js';
