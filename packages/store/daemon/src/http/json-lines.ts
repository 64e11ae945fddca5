/**
 * Streams responses of any length as JSON lines (NDJSON), with backpressure. If something fails midway, the connection
 * is aborted so that the response does not look complete.
 *
 * The routes below /v1/json stream the same lines as the array `items` of one JSON object. The object is closed only
 * after the last item, so a truncated response is not valid JSON, whatever a proxy makes of the aborted connection.
 */
import type { ServerResponse } from 'node:http';
import { COMMON_HEADERS, drained, type HttpResponse } from '@kvd/host';
import type { Revision } from '@kvd/store-protocol';
import type { HttpCall } from './call.js';
import { yieldToOtherStreams } from '../flow-control/stream-scheduler.js';

const WRITE_BYTES = 64 * 1024;
const LINE_END = 0x0a;

/** The most that is buffered of a response to an HTTP/1.0 client. A longer response is generated twice. */
const BUFFER_BYTES_MAX = 1024 * 1024;

/**
 * Generates the response as pages (batches) of lines. It may be called twice for an HTTP/1.0 client, and must then
 * yield the same lines again. The second call may yield additional lines at the end.
 */
export type LineSource = () => Pages;
/** A line is an object, or its JSON. */
type Line = object | string | ListSummary;
type Pages = AsyncIterable<Iterable<Line>> | Iterable<Iterable<Line>>;

/** The last line of a list, if it is not an item. In a JSON object, its fields follow the array of items. */
export class ListSummary {
  constructor(readonly fields: object) {}

  toJSON(): object {
    return this.fields;
  }
}

/**
 * Sends the lines. The status is always 200, so all validation must be done beforehand.
 * @param revision the revision at which the lines were read, for the Kvd-Revision header; null: no such header
 */
export async function sendJsonLines(
  { request, response, listFormat }: HttpCall,
  revision: Revision | null,
  lines: LineSource,
  extraHeaders: HttpResponse['headers'] = {},
): Promise<void> {
  const isObject = listFormat === 'object';
  const headers = {
    ...COMMON_HEADERS,
    'Content-Type': isObject ? 'application/json' : 'application/x-ndjson',
    ...(revision !== null && { 'Kvd-Revision': String(revision) }),
    ...extraHeaders,
  };
  if (request.method === 'HEAD') response.writeHead(200, headers).end();
  else if (request.httpVersionMinor === 0 && !isObject) await sendWithContentLength(response, headers, lines);
  else {
    response.writeHead(200, headers);
    for await (const chunk of isObject ? objectChunksOf(lines(), revision) : chunksOf(lines())) {
      await writeChunk(response, chunk);
      if (response.destroyed) return;
    }
    response.end();
  }
}

/**
 * Responds to an HTTP/1.0 client, such as nginx with its default proxy settings. Without a Content-Length, such a
 * client cannot tell an aborted response from a complete one. So a first pass measures the lines, and a second pass
 * sends exactly that many bytes: from the buffer if they fit, or else by generating the lines again.
 */
async function sendWithContentLength(
  response: ServerResponse,
  headers: HttpResponse['headers'],
  lines: LineSource,
): Promise<void> {
  const buffered: Buffer[] = [];
  let remainingBytes = 0;
  for await (const chunk of chunksOf(lines())) {
    if (response.destroyed) return;
    remainingBytes += chunk.length;
    if (remainingBytes <= BUFFER_BYTES_MAX) buffered.push(chunk);
    else buffered.length = 0;
    await yieldToOtherStreams();
  }
  response.writeHead(200, { ...headers, 'Content-Length': remainingBytes });
  for await (const chunk of remainingBytes <= BUFFER_BYTES_MAX ? buffered : chunksOf(lines())) {
    const part = chunk.subarray(0, remainingBytes);
    // The second pass differs from the first, because history was compacted in between. Abort the response.
    if (part.at(-1) !== LINE_END) break;
    remainingBytes -= part.length;
    await writeChunk(response, part);
    if (response.destroyed) return;
    if (remainingBytes === 0) break;
  }
  if (remainingBytes === 0) response.end();
  else response.destroy();
}

/** Yields whole lines, about 64 KiB at a time. */
async function* chunksOf(pages: Pages): AsyncGenerator<Buffer> {
  for await (const page of pages) {
    let text = '';
    for (const line of page) {
      text += `${jsonOf(line)}\n`;
      if (text.length < WRITE_BYTES) continue;
      yield Buffer.from(text);
      text = '';
    }
    if (text !== '') yield Buffer.from(text);
  }
}

/** Yields the text of `{"revision":…,"items":[…]}`, about 64 KiB at a time. */
async function* objectChunksOf(pages: Pages, revision: Revision | null): AsyncGenerator<Buffer> {
  let text = revision === null ? '{"items":[' : `{"revision":${revision},"items":[`;
  let separator = '';
  let end = ']}';
  for await (const page of pages) {
    for (const line of page) {
      if (line instanceof ListSummary) {
        // The summary without its opening brace.
        end = `],${jsonOf(line).slice(1)}`;
        continue;
      }
      text += separator + jsonOf(line);
      separator = ',';
      if (text.length < WRITE_BYTES) continue;
      yield Buffer.from(text);
      text = '';
    }
    if (text !== '') yield Buffer.from(text);
    text = '';
  }
  yield Buffer.from(`${text}${end}\n`);
}

function jsonOf(line: Line): string {
  return typeof line === 'string' ? line : JSON.stringify(line);
}

/** Writes one chunk of a streaming response, and then yields to the other streams. */
export async function writeChunk(response: ServerResponse, chunk: Buffer): Promise<void> {
  if (!response.write(chunk)) await drained(response);
  await yieldToOtherStreams();
}
