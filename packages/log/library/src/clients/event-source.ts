/** The events of one remote reader: those that the application's filter allows, in pieces that fit into a page. */
import type { EventsOptions } from '@kvd/machine';
import {
  chunksOf,
  decodeEvent,
  type EncodedEvents,
  EventWriter,
  splitEvents,
  valueToJson,
} from '@kvd/protocol/machine';
import { performance, setImmediate } from '@kvd/socket';
import type { ClientService } from './client-service.js';
import type { Caller } from './options.js';
import type { CursorSource } from './page-cursor.js';

/** A reader whose events are rare is told this often how far it has got, so that it can resume there. */
const PROGRESS_MS = 10_000;
/** The event loop gets a turn after this many calls of the filter. */
const EVENTS_PER_TURN = 2_048;
const TEXT_LENGTH = 256 * 1024;
const SHARED_BYTES_MAX = 16 * 1024;

/** Turns the allowed commands into items. `next` follows the last command that was examined. */
type Format<Item> = (
  commands: readonly EncodedEvents[],
  next: number,
) => Iterable<readonly [item: Item, bytes: number]>;

const writer = new EventWriter();
const utf8 = new TextDecoder();

/** The events of a large command are decoded one at a time. */
function valuesOf(command: EncodedEvents): Iterable<unknown> {
  if (command.bytes.length > SHARED_BYTES_MAX) return splitEvents(command.bytes).values().map(decodeEvent);
  return (command.values ??= splitEvents(command.bytes).map(decodeEvent));
}

export function eventSource<Item>(
  service: ClientService,
  caller: Caller,
  options: EventsOptions,
  format: Format<Item>,
): CursorSource<Item, readonly [Item, number]> {
  return {
    guard: 'events',
    hasEnd: options.follow === false,
    encode: (piece) => piece,
    async *open(replica, signal, hold) {
      let calls = 0;
      let sentMs = performance.now();
      for await (const commands of replica.encodedEvents({ ...options, signal })) {
        hold(commands.reduce((sum, { bytes }) => sum + bytes.length, 0));
        const allowed: EncodedEvents[] = [];
        try {
          for (const command of commands) {
            let count = 0;
            const kept: number[] = [];
            for (const event of valuesOf(command)) {
              if (service.allowsEvent(event, caller)) kept.push(count);
              count += 1;
              if (++calls % EVENTS_PER_TURN === 0)
                await new Promise<void>((resolve) => setImmediate(resolve));
            }
            service.metrics.calls.events += kept.length;
            if (kept.length > 0) allowed.push(kept.length === count ? command : only(kept, command));
          }
        } catch (error) {
          // A reader gets all that precedes the command for which the filter has failed.
          yield* format(allowed, 0);
          throw error;
        }
        const last = commands.at(-1);
        if (last !== undefined && (allowed.length > 0 || performance.now() >= sentMs + PROGRESS_MS)) {
          sentMs = performance.now();
          yield* format(allowed, last.index + 1);
        }
        hold(0);
      }
    },
  };
}

function only(positions: readonly number[], { index, timeMs, bytes }: EncodedEvents): EncodedEvents {
  const events = splitEvents(bytes);
  for (const at of positions) writer.addEncoded(events[at] as Uint8Array);
  return { index, timeMs, bytes: writer.finish() };
}

/** For a WebSocket. `next` is where the reader continues after the chunk. */
export const asChunks: Format<{ readonly bytes: Uint8Array; readonly next: number }> = function* (
  commands,
  next,
) {
  if (commands.length === 0 && next > 0) yield [{ bytes: new Uint8Array(0), next }, 0];
  for (const { bytes, firstIndex, lastIndex } of chunksOf(commands))
    yield [{ bytes, next: lastIndex === 0 ? firstIndex : lastIndex + 1 }, bytes.length];
};

/** Server-sent events, one message for each command. A message with only an id moves a client's position, and is not dispatched. */
export const asMessages: Format<{ readonly text: string }> = function* (commands, next) {
  let text = commands.length === 0 && next > 0 ? `id: ${next - 1}\n\n` : '';
  for (const { index, timeMs, bytes } of commands) {
    let separator = `id: ${index}\ndata: {"index":${index},"timeMs":${timeMs},"events":[`;
    for (const event of splitEvents(bytes)) {
      if (text.length >= TEXT_LENGTH) {
        yield [{ text }, text.length];
        text = '';
      }
      // An event that is stored as JSON needs no conversion (values.ts).
      text +=
        separator + ((event[0] as number) < 0x80 ? utf8.decode(event) : valueToJson(decodeEvent(event)));
      separator = ',';
    }
    text += ']}\n\n';
  }
  if (text !== '') yield [{ text }, text.length];
};
