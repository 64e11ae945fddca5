// Is compiled against the packed file, beside the order book. Each line after `@ts-expect-error` must not compile.
/* oxlint-disable typescript/no-explicit-any, typescript/no-misused-promises -- These are among the cases. */
import { connectLog, type KvdError, type LogClient, type Rejection } from 'kvd';
import { type Log, type Machine, openLog, replayLog } from 'kvd/log';
import { Book, clientsOf, type Trade } from './book.mts';
import type { Exchange } from './server.mts';

const endpoints = '127.0.0.1:17001';
const client = await connectLog<Exchange>({ endpoints });
const place = { type: 'place', trader: 'a', side: 'buy', price: 1, quantity: 1 } as const;

(await client.submit(place)).open satisfies number;
(await client.submit({ type: 'cancel', trader: 'a', order: 1 }, { id: 'x' })).canceled satisfies number;
// @ts-expect-error: the result of another type of command
void (await client.submit(place)).canceled;
// @ts-expect-error: no such command
await client.submit({ type: 'amend', trader: 'a' });
// @ts-expect-error: a missing field
await client.submit({ type: 'cancel', trader: 'a' });
// @ts-expect-error: a misspelled field
await client.submit({ type: 'cancel', trader: 'a', order: 1, reson: '' });

(await client.query('orders', 'a', { timeoutMs: 1 }))[0]?.price satisfies number | undefined;
// @ts-expect-error: no such query
await client.query('order', 'a');
// @ts-expect-error: a wrong argument
await client.query('orders', 1);
// @ts-expect-error: a missing argument
await client.query('orders');
// @ts-expect-error: a wrong use of the result
(await client.query('orders', 'a')) satisfies string;

for await (const { events } of client.events({ from: 1 })) {
  events satisfies readonly Trade[];
  // @ts-expect-error: no such field
  void events[0]?.amount;
}
for await (const { command } of client.entries()) command.trader satisfies string;
export const reasonOf = (error: KvdError): string => (error.cause as Rejection).message;

const machine = new Book();
const log = await openLog({ data: '', machine, clients: clientsOf(machine) });
for await (const { events } of log.events()) events satisfies readonly Trade[];
await openLog({ data: '', machine, clients: { check: () => true, events: (trade) => trade.fee > 0 } });
await replayLog({ data: '', machine, onApplied: ({ events }) => events satisfies readonly Trade[] });

const rest = { snapshot: () => [], restore: () => undefined };
// @ts-expect-error: apply() must be synchronous
await openLog({ data: '', machine: { ...rest, apply: async (amount: number) => amount } });
// @ts-expect-error: also if it has no result
await openLog({ data: '', machine: { ...rest, async apply() {} } });
// @ts-expect-error: check() must be synchronous
await openLog({ data: '', machine, clients: { check: async () => true } });

// A service whose commands have no type, and whose queries take no argument or an optional one.
const counter = {
  machine: { ...rest, apply: (amount: number) => `${amount}` },
  clients: { check: () => true, queries: { total: () => 1, later: async (limit?: number) => limit } },
};
const counting = await connectLog<typeof counter>({ endpoints });
(await counting.submit(1)) satisfies string;
(await counting.query('total')) satisfies number;
(await counting.query('later')) satisfies number | undefined;
await counting.query('later', 5);
// @ts-expect-error: it takes no argument
await counting.query('total', 5);

// The type parameters of earlier releases.
const plain: LogClient<number, string> = await connectLog<number, string>({ endpoints });
(await plain.query<boolean>('anything', 1)) satisfies boolean;
await (await connectLog({ endpoints })).submit('anything');
await (await connectLog<any>({ endpoints })).query<number>('anything');
await openLog({ data: '', machine: { ...rest, apply: (command: any): any => command } });
await openLog<number, string>({ data: '', machine: counter.machine });
export const connect = <C, R>(): Promise<LogClient<C, R>> => connectLog<C, R>({ endpoints });
export const open = <C, R>(any: Machine<C, R>): Promise<Log<C, R>> => openLog({ data: '', machine: any });
