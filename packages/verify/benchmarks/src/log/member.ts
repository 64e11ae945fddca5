/**
 * One member of a `kvd/log` cluster that counts commands: `member.js ID PEERS CONTROL_PORT`, with its data in the
 * working directory.
 */
import { text } from 'node:stream/consumers';
import { openLog } from '@kvd/log-library';
import { serveLoad } from './load-server.js';

const [id, peers = '', controlPort] = process.argv.slice(2);

let total = 0;
const log = await openLog({
  id: Number(id),
  peers,
  data: 'data',
  machine: {
    apply: (_command: Uint8Array) => (total += 1),
    snapshot: () => [Buffer.from(`${total}`)],
    async restore(chunks) {
      total = Number(await text(chunks));
    },
  },
});

serveLoad(log, Number(controlPort));
