// A replica whose machine has its own storage: emitting-replica.mjs DATA KILL_AT [transactions]. It dies right after the commit of that command.
import { existsSync, readFileSync, writeFileSync } from 'node:fs';
import { json } from 'node:stream/consumers';
import { openLog } from '@kvd/log-library';

const [data, killAt, hasTransactions] = process.argv.slice(2);
const file = `${data}.json`;
let state = existsSync(file) ? JSON.parse(readFileSync(file, 'utf8')) : { index: 0, total: 0 };
let restores = 0;

function commit(index) {
  writeFileSync(file, JSON.stringify({ ...state, index }));
  if (index === Number(killAt)) process.kill(process.pid, 'SIGKILL');
}

await using log = await openLog({
  data,
  machine: {
    durableIndex: () => state.index,
    apply(amount, { index, emit }) {
      emit((state.total += amount));
      if (!hasTransactions) commit(index);
    },
    ...(hasTransactions && { aroundApply: (run) => commit(run()) }),
    snapshot: () => [Buffer.from(JSON.stringify(state))],
    async restore(chunks, { index }) {
      restores += 1;
      state = await json(chunks);
      commit(index);
    },
  },
});
await log.submit(1);
await log.submit(1);
const items = await Array.fromAsync(log.events({ from: 1, follow: false }));
console.log(JSON.stringify({ restores, totals: items.flatMap(({ events }) => events) }));
