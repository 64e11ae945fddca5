// A counter whose snapshots are padded to 1 GiB. The padding is generated, so that only the log can hold it in memory.
import assert from 'node:assert/strict';
import { randomBytes } from 'node:crypto';
import { crc32 } from 'node:zlib';
import { openLog } from 'kvd/log';

const NOISE = randomBytes(1024 * 1024);
/** The CRC-32 of any bytes that are followed by their own CRC-32. */
const CRC_RESIDUE = 0x2144df1c;
/** The first snapshots are small, so that they truncate the log. A new member would otherwise replay it. */
const PADDED_FROM = 300;
let count = 0;
let restoredBytes = 0;

function* chunksOf(countAtSnapshot) {
  let crc = 0;
  for (let i = 0; i < 1024; i++) {
    const chunk = Buffer.from(NOISE.subarray(0, countAtSnapshot < PADDED_FROM ? 4 : undefined));
    chunk.writeUInt32LE(countAtSnapshot + i);
    crc = crc32(chunk, crc);
    yield chunk;
  }
  const trailer = Buffer.alloc(4);
  trailer.writeUInt32LE(crc);
  yield trailer;
}

const machine = {
  apply: () => ({ index: ++count }),
  snapshot: () => chunksOf(count),
  async restore(chunks) {
    let crc = 0;
    restoredBytes = 0;
    for await (const chunk of chunks) {
      if (restoredBytes === 0) count = Buffer.from(chunk).readUInt32LE();
      restoredBytes += chunk.length;
      crc = crc32(chunk, crc);
    }
    assert.equal(crc, CRC_RESIDUE);
  },
};

const report = () => ({ count, restoredBytes, peakMib: process.resourceUsage().maxRSS / 1024 });
await openLog({
  ...JSON.parse(process.argv[2]),
  machine,
  alpha: 8,
  clients: { check: () => true, queries: { report } },
});
