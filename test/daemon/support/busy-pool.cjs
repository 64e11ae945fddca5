// Preloaded into a process (node --require). At SIGUSR2 it opens the named pipes of $BUSY_PIPES for reading;
// each blocks a thread of the pool until somebody writes to the pipe. When the process exits it prints the
// configured size of the pool.
const fs = require('node:fs');

process.on('SIGUSR2', () => {
  for (const pipe of process.env.BUSY_PIPES.split(',')) fs.open(pipe, 'r', () => {});
  fs.writeSync(2, 'busy\n');
});
process.on('exit', () => fs.writeSync(2, `threads: ${process.env.UV_THREADPOOL_SIZE}\n`));
