// Seat reservations: holds that expire, live updates over server-sent events, and confirmations through an outbox.
//
//   node reservations.mjs --data data/reservations --http 8001
//   curl localhost:8001/events -H 'Last-Event-ID: 0'
//   curl localhost:8001/holds -d '{"seat":"7A","customer":"a","forMs":60000}'
//   curl localhost:8001/bookings -d '{"seat":"7A","customer":"a"}'
//   curl localhost:8001/seats
//
// Confirmations are printed, or are posted to the URL in --webhook. ledger.mjs shows how to start three replicas.
import { once } from 'node:events';
import { Readable } from 'node:stream';
import { json } from 'node:stream/consumers';
import { openLog, Rejection } from 'kvd/log';
import { readFlags, serve } from './serve.mjs';

const HOLD_MS_MAX = 3_600_000;

class Reservations {
  /** By seat: the customer, and `untilMs` until the hold has become a booking. */
  seats = new Map();
  /** The confirmations that may not have been sent yet, by their idempotency key. */
  outbox = new Map();

  apply({ type, seat, customer, forMs, key }, { index, timeMs }) {
    const current = this.seats.get(seat);
    const hasExpired = current?.untilMs <= timeMs;
    switch (type) {
      case 'hold':
        if (current && !hasExpired) throw new Rejection(`seat ${seat} is taken`);
        this.seats.set(seat, { customer, untilMs: timeMs + forMs });
        return { index, untilMs: timeMs + forMs };
      case 'book':
        if (current?.customer !== customer || !current.untilMs || hasExpired)
          throw new Rejection(`${customer} has no hold on seat ${seat}`);
        this.seats.set(seat, { customer });
        // An index alone is no key, because a recovery can give it to another command.
        this.outbox.set(`${timeMs}-${index}`, { seat, customer });
        return { index };
      case 'expire':
        // The seat may have been booked since the leader saw its timer.
        return hasExpired && this.seats.delete(seat);
      case 'sent':
        return this.outbox.delete(key);
      default:
        throw new Rejection(`unknown command ${type}`);
    }
  }

  /** With many holds, keep them in a heap instead. */
  nextTimer() {
    let next;
    for (const [seat, { untilMs }] of this.seats)
      if (untilMs < (next?.atMs ?? Infinity)) next = { atMs: untilMs, command: { type: 'expire', seat } };
    return next;
  }

  /** A Map keeps the order of insertion, also through restore(), so equal states have equal texts. */
  hash() {
    return JSON.stringify([[...this.seats], [...this.outbox]]);
  }

  snapshot() {
    return [Buffer.from(this.hash())];
  }

  async restore(chunks) {
    [this.seats, this.outbox] = (await json(chunks)).map((entries) => new Map(entries));
  }
}

/** A confirmation is sent again if its leader fails before `sent` is applied. The receiver drops repeated keys. */
async function sendConfirmations(signal) {
  while (!signal.aborted) {
    const [next] = reservations.outbox;
    if (!next) {
      await once(log, 'change', { signal });
      continue;
    }
    const [key, confirmation] = next;
    await send(key, JSON.stringify(confirmation), signal);
    await log.submit({ type: 'sent', key }, { signal });
  }
}

async function send(key, body, signal) {
  if (!webhook) return console.log(key, body);
  const response = await fetch(webhook, {
    method: 'POST',
    headers: { 'idempotency-key': key },
    body,
    signal,
  });
  if (!response.ok) throw new Error(`the webhook responded with ${response.status}`);
}

/** Every command, also a rejected one. An event's id is its index, so a browser resumes at any replica. */
async function* events(from, signal) {
  for await (const { index, timeMs, command } of log.entries({ from, signal }))
    yield `id: ${index}\ndata: ${JSON.stringify({ timeMs, ...command })}\n\n`;
}

/** Bad input is refused before it reaches the log. */
function checked(type, { seat, customer, forMs }) {
  if (typeof seat !== 'string' || typeof customer !== 'string')
    throw new Error('seat and customer must be strings');
  if (type === 'book') return { type, seat, customer };
  if (Number.isInteger(forMs) && forMs > 0 && forMs <= HOLD_MS_MAX) return { type, seat, customer, forMs };
  throw new Error(`forMs must be an integer from 1 to ${HOLD_MS_MAX}`);
}

const { http, webhook, ...options } = readFlags('webhook');
const reservations = new Reservations();
const log = await openLog({ ...options, machine: reservations, retainBytes: 256 * 1024 * 1024 });
log.whileLeader(sendConfirmations);

serve(log, http, {
  'POST /holds': (hold, options) => log.submit(checked('hold', hold), options),
  'POST /bookings': (booking, options) => log.submit(checked('book', booking), options),
  'GET /seats': () => log.read(() => Object.fromEntries(reservations.seats)),
  async 'GET /events'(_body, _options, { headers, signal }) {
    const { index, firstIndex } = await log.status();
    const from = Number(headers['last-event-id'] ?? index) + 1;
    if (from >= firstIndex) return Readable.from(events(from, signal));
    throw new Error(`this replica has the events from ${firstIndex} on`);
  },
});
