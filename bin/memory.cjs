// Starts this process again, in its place, with settings for the memory of the C library. Without them it keeps several
// times what values of 128 KiB and more need. It reads them only at its start; whoever starts replicas can set them at once
// (packages/protocol/src/limits.ts).
const { accessSync, constants } = require('node:fs');

const settings = { MALLOC_ARENA_MAX: '2', MALLOC_MMAP_THRESHOLD_: '131072' };

module.exports = function boundMemory() {
  const { env, execPath, execArgv, argv, argv0 } = process;
  const isSet = Object.keys(settings).every((name) => name in env);
  // Node.js before 22.15 cannot do it. A channel to the parent would be lost.
  if (process.platform !== 'linux' || isSet || process.execve === undefined || process.connected) return;
  try {
    accessSync(execPath, constants.X_OK);
  } catch {
    // Node.js was replaced meanwhile, and would abort.
    return;
  }
  process.execve(execPath, [argv0, ...execArgv, ...argv.slice(1)], { ...settings, ...env });
};
