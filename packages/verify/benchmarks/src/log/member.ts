/**
 * One member of a `kvd/log` cluster that counts commands: `member.js ID PEERS CONTROL_PORT`, with its data in the
 * working directory.
 */
import { openLog } from '@kvd/log-library';
import { Counter } from './counter.js';
import { serveLoad } from './load-server.js';

const [id, peers = '', controlPort] = process.argv.slice(2);

const log = await openLog({ id: Number(id), peers, data: 'data', admin: true, machine: new Counter() });

serveLoad(log, Number(controlPort));
