/**
 * One member of a `kvd/log` cluster that counts commands: `member.js ID PEERS CONTROL_PORT`, with its data in the
 * working directory.
 */
import { openLog } from '@kvd/log-library';
import { Counter } from './counter.js';
import { serveLoad } from './load-server.js';

const [id, peers = '', controlPort] = process.argv.slice(2);

/** The state of a service, which every full garbage collection has to traverse. */
export const heap = new Map<string, object>();
for (let n = 0; n < Number(process.env['HEAP_OBJECTS'] ?? 0); n += 1)
  heap.set(`account-${n}`, { cents: n, name: `n${n}` });

const log = await openLog({ id: Number(id), peers, data: 'data', admin: true, machine: new Counter() });

serveLoad(log, Number(controlPort));
