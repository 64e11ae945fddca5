/** The package's API: parses the options of kvd, and starts a daemon (one replica with its storage and ports). */
export { startDaemon } from './daemon/daemon.js';
export type { Daemon, DaemonPorts } from './daemon/daemon-types.js';
export type { FromReplica, EmbeddedOptions, ToReplica } from './embed/messages.js';
export { StartError } from '@kvd/host';
export { EXIT, type ExitCode } from './process/exit-codes.js';
export { createLog, type DaemonLog } from './logging/log.js';
export type { OptionName } from './options/option-table.js';
export type { ChaosSettings, KvdOptions } from './options/kvd-options.js';
export { type ParsedCommandLine, parseCommandLine } from './options/options.js';
