// A cluster of one whose machine commits to a file in aroundApply(). It submits the commands 1 to 6 with ids, and prints their
// outcomes and its state. Given the name of a point and N, it is killed when it passes that point for the Nth time.
import fs from 'node:fs';
import { openLog, Rejection } from '@kvd/log-library';

const [data, crashAt, nth] = process.argv.slice(2);
const file = `${data}.json`;
let passes = 0;
function point(name) {
  if (name !== crashAt || ++passes !== Number(nth)) return;
  fs.writeSync(1, JSON.stringify({ killed: true }));
  process.kill(process.pid, 'SIGKILL');
}

let state = fs.existsSync(file) ? JSON.parse(fs.readFileSync(file, 'utf8')) : { index: 0, amounts: [] };
const log = await openLog({
  data,
  machine: {
    durableIndex: () => state.index,
    aroundApply(run) {
      point('before run');
      state.index = run();
      point('before the commit');
      fs.writeFileSync(`${file}.new`, JSON.stringify(state));
      fs.renameSync(`${file}.new`, file);
      point('after the commit');
    },
    apply(amount) {
      point('in apply');
      if (amount === 2) throw new Rejection('not two');
      return state.amounts.push(amount);
    },
    snapshot: () => [],
    restore() {
      throw new Error('the storage is never behind a snapshot');
    },
  },
});
const submit = (amount) =>
  log.submit(amount, { id: String(amount), timeoutMs: 60_000 }).catch(({ message }) => message);
const outcomes = [];
for (const amounts of [
  [1, 2, 3],
  [4, 5, 6],
]) {
  outcomes.push(...(await Promise.all(amounts.map(submit))));
  point('after the results');
}
await log.close();
state = JSON.parse(fs.readFileSync(file, 'utf8'));
fs.writeSync(1, JSON.stringify({ outcomes, state }));
