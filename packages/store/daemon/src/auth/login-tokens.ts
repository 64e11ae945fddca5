/**
 * Signed login tokens, which a client presents after logging in: the id of its password (`login`, a random id that
 * changes with the password) and an expiration time, signed by the replica where it logged in. A token is LOGIN_PREFIX
 * plus, in base64url: password id, expiration time, key hint, signature.
 *
 * The signing key never leaves the process, and each start generates a new one. The log and the replicated state
 * contain only the public keys, which the functions here take as `keys`, concatenated. So read access to a backup, an
 * archive or a disk is not enough to forge a login token.
 */
import { LOGIN_KEY_BYTES, type TokenId } from '@kvd/store-protocol';
import { createPublicKey, generateKeyPairSync, sign, verify } from 'node:crypto';

/** Distinguishes a login token from an ordinary kvd token, which begins with TOKEN_PREFIX. */
export const LOGIN_PREFIX = 'kvdlogin_';

const ID_BYTES = 16;
const TIME_BYTES = 6;
/** The key hint is the first bytes of the signer's public key, so that a verifier has to try only one key. */
const HINT_BYTES = 8;
const PAYLOAD_BYTES = ID_BYTES + TIME_BYTES + HINT_BYTES;
const SIGNATURE_BYTES = 64;

export class LoginSigner {
  readonly #keys = generateKeyPairSync('ed25519');
  readonly publicKey = Buffer.from(this.#keys.publicKey.export({ format: 'jwk' }).x ?? '', 'base64url');

  /** Whether this replica's login tokens can be verified with these public keys. */
  isPublishedIn(keys: Uint8Array): boolean {
    return findKey(this.publicKey.subarray(0, HINT_BYTES), keys)?.equals(this.publicKey) === true;
  }

  sign(login: TokenId, expiresAtMs: number): string {
    const payload = Buffer.alloc(PAYLOAD_BYTES);
    payload.write(login, 'hex');
    payload.writeUIntBE(expiresAtMs, ID_BYTES, TIME_BYTES);
    this.publicKey.copy(payload, ID_BYTES + TIME_BYTES, 0, HINT_BYTES);
    const signature = sign(null, payload, this.#keys.privateKey);
    return LOGIN_PREFIX + Buffer.concat([payload, signature]).toString('base64url');
  }
}

/** Verifies a login token. Returns null if none of these keys signed it. */
export function verifyLoginToken(
  loginToken: string,
  keys: Uint8Array,
): { readonly login: TokenId; readonly expiresAtMs: number } | null {
  const text = loginToken.slice(LOGIN_PREFIX.length);
  const bytes = Buffer.from(text, 'base64url');
  // Accept only the canonical encoding: other encodings of the same bytes would each be cached.
  if (bytes.length !== PAYLOAD_BYTES + SIGNATURE_BYTES || bytes.toString('base64url') !== text) return null;
  const payload = bytes.subarray(0, PAYLOAD_BYTES);
  const key = findKey(payload.subarray(-HINT_BYTES), keys);
  if (key === null || !isValidSignature(payload, bytes.subarray(PAYLOAD_BYTES), key)) return null;
  return {
    login: payload.toString('hex', 0, ID_BYTES),
    expiresAtMs: payload.readUIntBE(ID_BYTES, TIME_BYTES),
  };
}

/** Finds the key that starts with `hint`. */
function findKey(hint: Uint8Array, keys: Uint8Array): Buffer | null {
  for (let at = 0; at < keys.length; at += LOGIN_KEY_BYTES) {
    const key = Buffer.from(keys.subarray(at, at + LOGIN_KEY_BYTES));
    if (key.subarray(0, HINT_BYTES).equals(hint)) return key;
  }
  return null;
}

function isValidSignature(payload: Uint8Array, signature: Uint8Array, key: Buffer): boolean {
  const publicKey = createPublicKey({
    format: 'jwk',
    key: { kty: 'OKP', crv: 'Ed25519', x: key.toString('base64url') },
  });
  return verify(null, payload, publicKey, signature);
}
