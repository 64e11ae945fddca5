// Memory settings that take effect only when a process starts. Where it can, this re-executes the process (execve) with
// them.
//
// The C library's allocator retains several times what values of 128 KiB and more need, unless it is told otherwise.
// Code that spawns replicas can set its variables directly (packages/common/store-protocol/src/limits.ts).
//
// V8's memory reducer collects garbage in an idle process in a way that discards the optimized code of the request path.
// kvd releases memory by itself, and only after a burst (packages/store/daemon/src/process/gc-scheduler.ts).
const { accessSync, constants } = require('node:fs');

const settings = { MALLOC_ARENA_MAX: '2', MALLOC_MMAP_THRESHOLD_: '131072' };
const NO_MEMORY_REDUCER = '--no-memory-reducer';
/** The most that V8 accepts: almost 25 days. */
const MEMORY_REDUCER_DELAY_MS = 2 ** 31 - 1;

module.exports = function boundMemory() {
  const { env, execPath, execArgv, argv, argv0 } = process;
  const isReducerOff = execArgv.includes(NO_MEMORY_REDUCER);
  const isSet = isReducerOff && Object.keys(settings).every((name) => name in env);
  if (!isSet && canReexecute())
    process.execve(execPath, [argv0, NO_MEMORY_REDUCER, ...execArgv, ...argv.slice(1)], {
      ...settings,
      ...env,
    });
  if (!isReducerOff) postponeMemoryReducer();
};

function canReexecute() {
  // Another runtime may lack execve, and an IPC channel to the parent would be lost.
  if (process.platform !== 'linux' || process.execve === undefined || process.connected) return false;
  try {
    accessSync(process.execPath, constants.X_OK);
    return true;
  } catch {
    // The Node.js binary was replaced in the meantime, and execve would abort.
    return false;
  }
}

/**
 * A running process cannot turn the memory reducer off. But V8 starts the reducer's timer when the heap first grows, and
 * does nothing until it fires. So this must run before the program is loaded.
 */
function postponeMemoryReducer() {
  require('node:v8').setFlagsFromString(`--gc-memory-reducer-start-delay-ms=${MEMORY_REDUCER_DELAY_MS}`);
}
