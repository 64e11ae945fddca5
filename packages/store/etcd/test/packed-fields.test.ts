/** Protobuf lets a sender write a repeated enum packed, unpacked or in several runs, and an embedded message in parts. */
import { test } from 'tap';
import { define, message, packed } from '../src/codec/message.js';

const WATCH = define({ filters: packed(5, ['NOPUT', 'NODELETE']) });

test('all encodings of a repeated enum mean the same', async (t) => {
  for (const hex of ['2a020001', '28002801', '2a01002a0101', '28002a0101', '2a0200012a00'])
    t.strictSame(WATCH.decode(Buffer.from(hex, 'hex')), { filters: [0, 1] }, hex);
  t.strictSame(WATCH.decode(Buffer.alloc(0)), { filters: [] }, 'no message changes the default');
  t.throws(() => WATCH.decode(Buffer.from('2d00000000', 'hex')), /wrong wire type/);
});

test('the parts of an embedded message are merged', async (t) => {
  const request = define({ create: message(1, WATCH) });
  t.strictSame(request.decode(Buffer.from('0a0228000a022801', 'hex')), { create: { filters: [0, 1] } });
});
