// A replica with a Map of records in memory, which its parent controls by messages.
import { crc32 } from 'node:zlib';
import { openLog, readRecords, writeRecords } from '@kvd/log-library';

const TEXT_BYTES = 1000;
const checksumOf = ([key, { text }]) => crc32(text, key);

const machine = {
  records: new Map(),
  checksum: 0,
  restoredIndex: 0,

  apply({ count }, { index }) {
    for (let at = 0; at < count; at++) {
      const key = this.records.size;
      const entry = [key, { index, text: Buffer.alloc(TEXT_BYTES, `${key} `).toString('latin1') }];
      this.records.set(...entry);
      this.checksum += checksumOf(entry);
    }
  },
  hash() {
    return this.checksum;
  },
  snapshot() {
    return writeRecords(this.records);
  },
  async restore(chunks, { index }) {
    this.records = new Map(await Array.fromAsync(readRecords(chunks)));
    this.checksum = this.records.entries().reduce((sum, entry) => sum + checksumOf(entry), 0);
    this.restoredIndex = index;
  },
};

const PATIENT = { timeoutMs: 600_000 };
const log = await openLog({ ...JSON.parse(process.argv[2]), machine });
const calls = {
  add: (count) => log.submit({ count }, PATIENT),
  addMember: (id) => log.addMember(id, PATIENT),
  backupBytes: async () => (await log.backup(PATIENT)).reduce((sum, { length }) => sum + length, 0),
  firstIndex: async () => (await log.status()).firstIndex,
  report: () =>
    log.read(
      () => ({
        size: machine.records.size,
        checksum: machine.checksum,
        restoredIndex: machine.restoredIndex,
      }),
      PATIENT,
    ),
};
const answer = async ([name, argument]) => process.send((await calls[name](argument)) ?? null);
process.on('message', (message) => void answer(message));
process.on('disconnect', () => process.exit());
process.send('open');
