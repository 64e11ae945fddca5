/** Verifies that the expiry index on disk has exactly one record for each key with an expiry time. */
import { addRecordToHash, damaged, Hash64, verifyChecksum } from '@kvd/storage';
import { expiryIndexRecordOf } from './expiry-index.js';

export class ExpiryIndexVerifier {
  private keys = 0;
  private indexRecords = 0;
  private readonly expectedHash = new Hash64();
  private readonly foundHash = new Hash64();

  addKey(unprefixedKey: Buffer, record: Buffer): void {
    const expected = expiryIndexRecordOf(unprefixedKey, record);
    if (expected === null) return;
    this.keys += 1;
    addRecordToHash(this.expectedHash, expected[1]);
  }

  /** @throws StoreError damaged */
  addIndexRecord(unprefixedKey: Buffer, record: Buffer): void {
    verifyChecksum(unprefixedKey, record);
    this.indexRecords += 1;
    addRecordToHash(this.foundHash, record);
  }

  /** @throws StoreError damaged */
  check(): void {
    if (this.keys === this.indexRecords && this.expectedHash.equals(this.foundHash)) return;
    throw damaged(
      `the ${this.indexRecords} records of the expiry index do not match the ${this.keys} keys with a TTL`,
    );
  }
}
