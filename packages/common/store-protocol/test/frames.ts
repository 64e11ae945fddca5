/** Helpers for codec tests: decoding a frame into its items, and converting bytes to and from hex. */
import * as fc from 'fast-check';
import type { Test } from 'tap';
import { decodeClientFrame, decodeServerFrame } from '../src/requests/frame-codec.js';

/** Checks a property in one assertion. A failure prints seed, path and the smallest counterexample. */
export async function holds(
  t: Test,
  property: fc.Property<unknown>,
  parameters: fc.Parameters<unknown> = {},
): Promise<void> {
  await t.resolves(fc.assert(property, parameters), 'holds for all generated values');
}

export const hex = (bytes: Uint8Array): string => Buffer.from(bytes).toString('hex');

/** Spaces are ignored. */
export const unhex = (text: string): Uint8Array =>
  Uint8Array.from(Buffer.from(text.replaceAll(/\s/g, ''), 'hex'));

export const utf8 = (text: string): Uint8Array => new TextEncoder().encode(text);

/** The items of a client's frame, each as [kind, …arguments]. */
export function clientItems(frame: Uint8Array): unknown[] {
  const items: unknown[] = [];
  decodeClientFrame(frame, {
    onHello: (hello) => items.push(['hello', hello]),
    onRequest: (requestId, request) => items.push(['request', requestId, request]),
    onInvalidRequest: (requestId, error) => items.push(['invalid', requestId, error.code]),
    onInvalidWatch: (watchId, error) => items.push(['invalid watch', watchId, error.code]),
    onWatch: (watchId, request) => items.push(['watch', watchId, request]),
    onUnwatch: (watchId) => items.push(['unwatch', watchId]),
  });
  return items;
}

export function serverItems(frame: Uint8Array): unknown[] {
  const items: unknown[] = [];
  decodeServerFrame(frame, {
    onWelcome: (welcome) => items.push(['welcome', welcome]),
    onResponse: (requestId, response) => items.push(['response', requestId, response]),
    onWatchMessage: (watchId, message) => items.push(['told', watchId, message]),
  });
  return items;
}
