// Re-executes this process (execve) with settings for the C library's allocator. Without them it retains several
// times what values of 128 KiB and more need. It reads them only at startup; code that spawns replicas can set them directly
// (packages/protocol/src/limits.ts).
const { accessSync, constants } = require('node:fs');

const settings = { MALLOC_ARENA_MAX: '2', MALLOC_MMAP_THRESHOLD_: '131072' };

module.exports = function boundMemory() {
  const { env, execPath, execArgv, argv, argv0 } = process;
  const isSet = Object.keys(settings).every((name) => name in env);
  // Node.js before 22.15 has no execve, and an IPC channel to the parent would be lost.
  if (process.platform !== 'linux' || isSet || process.execve === undefined || process.connected) return;
  try {
    accessSync(execPath, constants.X_OK);
  } catch {
    // The Node.js binary was replaced in the meantime, and execve would abort.
    return;
  }
  process.execve(execPath, [argv0, ...execArgv, ...argv.slice(1)], { ...settings, ...env });
};
