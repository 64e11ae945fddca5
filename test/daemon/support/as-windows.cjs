// Preloaded with --require: the process believes that it runs on Windows, and cannot sync a directory, as there.
const fs = require('node:fs');
const { syncBuiltinESMExports } = require('node:module');

// LevelDB's add-on must still be the one for this machine.
process.env.npm_config_platform = process.platform;
Object.defineProperty(process, 'platform', { value: 'win32' });

function refuseDirectory(fd) {
  if (fs.fstatSync(fd).isDirectory())
    throw Object.assign(new Error('EPERM: operation not permitted, fsync'), {
      code: 'EPERM',
      syscall: 'fsync',
    });
}

const { fsyncSync } = fs;
fs.fsyncSync = (fd) => {
  refuseDirectory(fd);
  fsyncSync(fd);
};

const { fsync } = fs;
fs.fsync = (fd, done) => {
  refuseDirectory(fd);
  fsync(fd, done);
};
syncBuiltinESMExports();
