// Undoes a command in the log and in the report, which must have caught up. Stop both first: node undo.mts DATA INDEX NEW_DATA
import { replayLog, restoreLog } from 'kvd/log';
import { Book } from './book.mts';
import { db, record } from './trades.mts';

const [data = '', index = '', newData = ''] = process.argv.slice(2);
const skipped = Number(index);
db.exec(`BEGIN; DELETE FROM trades WHERE command >= ${skipped}`);
const replay = await replayLog({
  data,
  machine: new Book(),
  skip: [skipped],
  onApplied: (each) => each.index > skipped && record(each),
});
await restoreLog({ from: await replay.backup(), data: newData });
// The restored log has new indexes, so the report continues at its oldest command.
db.exec('UPDATE position SET next = NULL; COMMIT');
console.log(`other results or trades: ${replay.changed.map((each) => each.index).join(' ')}`);
