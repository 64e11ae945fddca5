/**
 * Loads the libraries for text and JSON at their first use, so that a program that reads no file does not pay for them.
 * This file is CommonJS, because its callers are synchronous, and bundlers follow only a literal require().
 */
import type * as Encoding from '@exodus/bytes/encoding-lite.js' with { 'resolution-mode': 'import' };
import type * as Jsonc from 'jsonc-parser';

export = {
  encoding: (): typeof Encoding => require('@exodus/bytes/encoding-lite.js') as typeof Encoding,
  jsonc: (): typeof Jsonc => require('jsonc-parser') as typeof Jsonc,
};
