/**
 * Streams responses of any length as JSON lines (NDJSON), with backpressure. If something fails midway, the connection
 * is aborted so that the response does not look complete.
 */
import type { ServerResponse } from 'node:http';
import type { Revision } from '@kvd/protocol';
import type { Call } from './call.js';
import { type Answer, COMMON_HEADERS, STALLED_ANSWER_MS } from './respond.js';
import { turnOfLongAnswers } from './turns.js';

const WRITE_BYTES = 64 * 1024;
const LINE_END = 0x0a;

/** The most that is buffered of a response to an HTTP/1.0 client. A longer response is generated twice. */
const KEPT_BYTES = 1024 * 1024;

/**
 * Returns pages of lines, starting from the beginning on each call. A later call may yield additional lines at the end.
 */
export type Lines = () => Pages;
/** A line is an object, or its JSON. */
type Line = object | string;
type Pages = AsyncIterable<Iterable<Line>> | Iterable<Iterable<Line>>;

/** Sends the lines, which reflect `revision`. The status is always 200, so all validation must be done beforehand. */
export async function sendJsonLines(
  { request, response }: Call,
  revision: Revision | null,
  lines: Lines,
  moreHeaders: Answer['headers'] = {},
): Promise<void> {
  const headers = {
    ...COMMON_HEADERS,
    'Content-Type': 'application/x-ndjson',
    ...(revision !== null && { 'Kvd-Revision': String(revision) }),
    ...moreHeaders,
  };
  if (request.method === 'HEAD') response.writeHead(200, headers).end();
  else if (request.httpVersionMinor === 0) await sendMeasured(response, headers, lines);
  else {
    response.writeHead(200, headers);
    for await (const piece of piecesOf(lines())) {
      await writePiece(response, piece);
      if (response.destroyed) return;
    }
    response.end();
  }
}

/**
 * Responds to an HTTP/1.0 client, which nginx is by default. Such a client treats a response without a length as
 * complete when the connection closes, even if it was aborted. So the length is computed first.
 */
async function sendMeasured(
  response: ServerResponse,
  headers: Answer['headers'],
  lines: Lines,
): Promise<void> {
  const kept: Buffer[] = [];
  let left = 0;
  for await (const piece of piecesOf(lines())) {
    if (response.destroyed) return;
    left += piece.length;
    if (left <= KEPT_BYTES) kept.push(piece);
    else kept.length = 0;
    await turnOfLongAnswers();
  }
  response.writeHead(200, { ...headers, 'Content-Length': left });
  for await (const piece of left <= KEPT_BYTES ? kept : piecesOf(lines())) {
    const part = piece.subarray(0, left);
    // Some of the lines that were measured have since been compacted.
    if (part.at(-1) !== LINE_END) break;
    left -= part.length;
    await writePiece(response, part);
    if (response.destroyed) return;
    if (left === 0) break;
  }
  if (left === 0) response.end();
  else response.destroy();
}

/** Yields whole lines, about 64 KiB at a time. */
async function* piecesOf(pages: Pages): AsyncGenerator<Buffer> {
  for await (const page of pages) {
    let text = '';
    for (const line of page) {
      text += `${typeof line === 'string' ? line : JSON.stringify(line)}\n`;
      if (text.length < WRITE_BYTES) continue;
      yield Buffer.from(text);
      text = '';
    }
    if (text !== '') yield Buffer.from(text);
  }
}

/** Writes one chunk of a streaming response, and then yields to the other streams. */
export async function writePiece(response: ServerResponse, piece: Buffer): Promise<void> {
  if (!response.write(piece)) await drained(response);
  await turnOfLongAnswers();
}

/**
 * Waits until the client has read the buffered data or has disconnected. A client that reads nothing for too long is
 * disconnected.
 */
export function drained(response: ServerResponse): Promise<void> {
  return new Promise((resolve) => {
    const settle = (): void => {
      clearTimeout(timer);
      response.off('drain', settle).off('close', settle);
      resolve();
    };
    const timer = setTimeout(() => response.destroy(), STALLED_ANSWER_MS);
    response.on('drain', settle).on('close', settle);
    if (response.destroyed) settle();
  });
}
