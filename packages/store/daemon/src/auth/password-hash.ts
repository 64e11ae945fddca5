/** Hashes and verifies passwords with scrypt, which is deliberately slow. Runs on password-thread.ts. */
import { randomBytes, scryptSync, timingSafeEqual } from 'node:crypto';

interface ScryptCost {
  /** The base-2 logarithm of the number of 1 KiB blocks in memory. */
  readonly ln: number;
  readonly r: number;
  readonly p: number;
}

/** 32 MiB and about 0.1 s, twice what the scrypt paper recommends for logins. etcd's hashes take as long. */
const COST: ScryptCost = { ln: 15, r: 8, p: 1 };
const SALT_BYTES = 16;
const HASH_BYTES = 32;
/** A hash in the PHC string format. */
const PHC_FORMAT = /^\$scrypt\$ln=(\d{1,2}),r=(\d{1,2}),p=(\d{1,2})\$([\w-]+)\$([\w-]+)$/;

export function hashPassword(password: string): string {
  const salt = randomBytes(SALT_BYTES);
  const { ln, r, p } = COST;
  const hash = derive(password, salt, COST);
  return `$scrypt$ln=${ln},r=${r},p=${p}$${salt.toString('base64url')}$${hash.toString('base64url')}`;
}

/** Verifies a password. It takes just as long without a hash, so that timing does not reveal which users exist. */
export function verifyPassword(password: string, hash: string | null): boolean {
  const [, ln, r, p, salt = '', expected = ''] = PHC_FORMAT.exec(hash ?? '') ?? [];
  if (ln === undefined) {
    derive(password, Buffer.alloc(SALT_BYTES), COST);
    return false;
  }
  const actualHash = derive(password, Buffer.from(salt, 'base64url'), {
    ln: Number(ln),
    r: Number(r),
    p: Number(p),
  });
  const expectedHash = Buffer.from(expected, 'base64url');
  return actualHash.length === expectedHash.length && timingSafeEqual(actualHash, expectedHash);
}

function derive(password: string, salt: Buffer, { ln, r, p }: ScryptCost): Buffer {
  const N = 2 ** ln;
  // `maxmem` is twice the 128 * N * r bytes that scrypt needs.
  return scryptSync(password.normalize(), salt, HASH_BYTES, { N, r, p, maxmem: 256 * N * r });
}
