// One replica: node server.mts DATA ID [PEERS]
import { openLog } from 'kvd/log';
import { Book, clientsOf } from './book.mts';

const [data = 'data/book', id = '1', peers = '1=127.0.0.1:17001'] = process.argv.slice(2);
const machine = new Book();
const service = { machine, clients: clientsOf(machine) };
export type Exchange = typeof service;

const log = await openLog({ ...service, data, id: Number(id), peers });
process.once('SIGTERM', () => void log.close());
