/**
 * Serves the web console (packages/tools/console): the page at `/` for browsers, and its static files under `/console/`. They
 * reveal nothing about the cluster, so they need no authentication. The requests that the page then makes are
 * authorized like any other.
 */
import { readdir, readFile } from 'node:fs/promises';
import type { IncomingHttpHeaders } from 'node:http';
import { extname, join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { promisify } from 'node:util';
import { gzip } from 'node:zlib';
import type { HttpResponse } from '@kvd/host';

const PAGE_DIRECTORY = fileURLToPath(new URL('../../../../../../tools/console/page', import.meta.url));
const FILES_PREFIX = '/console/';
const PAGE = 'index.html';
/** The service worker, which lets the page reload while its replica is not responding. */
const WORKER = 'worker.js';

const CONTENT_TYPES: Readonly<Record<string, string>> = {
  '.html': 'text/html; charset=utf-8',
  '.js': 'text/javascript; charset=utf-8',
  '.css': 'text/css; charset=utf-8',
  '.svg': 'image/svg+xml',
};

/**
 * The Content Security Policy. The page runs only its own files and cannot be framed. It may connect anywhere, so that
 * it can fail over to any other replica when this one dies. The members are not listed, because unauthenticated clients
 * get the page too.
 */
const CONTENT_SECURITY_POLICY = [
  "default-src 'none'",
  "script-src 'self'",
  "style-src 'self'",
  "img-src 'self'",
  "connect-src 'self' http: https:",
  "base-uri 'none'",
  "form-action 'none'",
  "frame-ancestors 'none'",
  "require-trusted-types-for 'script'",
].join('; ');

interface PageFile {
  readonly plain: Uint8Array;
  readonly gzipped: Uint8Array;
  readonly headers: Readonly<Record<string, string>>;
}

/** Loaded on the first request. Empty in a checkout that has not been built. */
let files: Promise<ReadonlyMap<string, PageFile>> | null = null;

/** Returns a console file, or null if the path names none or a non-browser client requests `/`. */
export async function pageResponse(
  path: string,
  { accept = '', 'accept-encoding': encodings = '' }: IncomingHttpHeaders,
): Promise<HttpResponse | null> {
  const name = path === '/' ? PAGE : path.startsWith(FILES_PREFIX) ? path.slice(FILES_PREFIX.length) : '';
  if (name === '' || (path === '/' && !accept.includes('text/html'))) return null;
  files ??= readFiles();
  const file = (await files).get(name);
  if (file === undefined) return null;
  const acceptsGzip = /\bgzip\b/.test(String(encodings));
  return {
    status: 200,
    headers: {
      ...file.headers,
      'Content-Security-Policy': CONTENT_SECURITY_POLICY,
      ...(acceptsGzip && { 'Content-Encoding': 'gzip' }),
    },
    body: acceptsGzip ? file.gzipped : file.plain,
  };
}

async function readFiles(): Promise<ReadonlyMap<string, PageFile>> {
  const names = await readdir(PAGE_DIRECTORY).catch(() => []);
  return new Map(await Promise.all(names.map(async (name) => [name, await readPageFile(name)] as const)));
}

async function readPageFile(name: string): Promise<PageFile> {
  const plain = await readFile(join(PAGE_DIRECTORY, name));
  // The other files have a hash in their name, or content that never changes.
  const isImmutable = extname(name) !== '.html' && name !== WORKER;
  const headers = {
    'Content-Type': CONTENT_TYPES[extname(name)] ?? 'application/octet-stream',
    'Referrer-Policy': 'no-referrer',
    'Cache-Control': isImmutable ? 'max-age=31536000, immutable' : 'no-store',
    ...(name === WORKER && { 'Service-Worker-Allowed': '/' }),
    Vary: 'Accept, Accept-Encoding',
  };
  return { plain, gzipped: await promisify(gzip)(plain), headers };
}
