// Runs restoreLog() or recoverLog(), and is killed just before its Nth call that renames or removes a file.
import fs from 'node:fs';
import { syncBuiltinESMExports } from 'node:module';

const [crashAt, data, backup] = process.argv.slice(2);
let steps = 0;
for (const [owner, name] of [
  [fs, 'renameSync'],
  [fs, 'rmSync'],
  [fs.promises, 'rename'],
]) {
  const original = owner[name];
  owner[name] = (...args) => {
    if (fs.existsSync(args[0]) && ++steps === Number(crashAt)) process.kill(process.pid, 'SIGKILL');
    return original(...args);
  };
}
syncBuiltinESMExports();

const { recoverLog, restoreLog } = await import('@kvd/log-library');
await (backup === undefined ? recoverLog({ data }) : restoreLog({ data, from: fs.createReadStream(backup) }));
