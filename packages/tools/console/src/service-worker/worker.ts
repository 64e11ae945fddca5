/**
 * The service worker of kvd's web console. It caches the page and its files, so that the page can be reloaded while the
 * replica that served it is down. The page then connects to another replica. Browsers allow service workers only on
 * localhost and on addresses with TLS.
 */

/** The files of this release. The build fills them in. */
declare const FILES: readonly string[];

interface WorkerEvent extends Event {
  waitUntil(work: Promise<unknown>): void;
}

interface WorkerFetchEvent extends WorkerEvent {
  readonly request: Request;
  respondWith(response: Promise<Response>): void;
}

interface WorkerInstallEvent extends WorkerEvent {
  /** Lets requests bypass this worker. Not all browsers support it. */
  addRoutes?(route: object): Promise<void>;
}

/** The parts of the service worker's global scope that a page does not have. */
interface Worker {
  readonly registration: ServiceWorkerRegistration;
  skipWaiting(): Promise<void>;
  addEventListener(type: 'install', listener: (event: WorkerInstallEvent) => void): void;
  addEventListener(type: 'activate', listener: (event: WorkerEvent) => void): void;
  addEventListener(type: 'fetch', listener: (event: WorkerFetchEvent) => void): void;
}

const worker = self as unknown as Worker;
const PAGE = '/';
const ASSET_PATH = '/console/';
/** Other applications may have used this origin, and may have caches of their own. */
const CACHE_PREFIX = 'kvd ';
/** The name lists the files, so a release with different files gets a new cache. */
const CACHE_NAME = `${CACHE_PREFIX}${FILES.join(' ')}`;
/** A replica that has not sent the page within this time is paused, or its machine is down. */
const NETWORK_TIMEOUT_MS = 1_500;

worker.addEventListener('install', (event) => {
  void event.addRoutes?.({ condition: { urlPattern: '/v1/*' }, source: 'network' });
  event.waitUntil(precache().then(() => worker.skipWaiting()));
});

worker.addEventListener('activate', (event) => event.waitUntil(deleteOldCaches()));

worker.addEventListener('fetch', (event) => {
  const { request } = event;
  const { pathname } = new URL(request.url);
  if (request.mode === 'navigate' && pathname === PAGE) event.respondWith(pageFor(event));
  else if (FILES.includes(pathname.slice(ASSET_PATH.length))) event.respondWith(fileFor(request));
});

async function precache(): Promise<void> {
  const cache = await caches.open(CACHE_NAME);
  const page = await fetch(PAGE, { headers: { Accept: 'text/html' } });
  if (!page.ok) throw new Error(`status ${page.status}`);
  await cache.put(PAGE, page);
  await cache.addAll(FILES.map((file) => `${ASSET_PATH}${file}`));
}

/** Deletes the caches of earlier releases. */
async function deleteOldCaches(): Promise<void> {
  const names = await caches.keys();
  const old = names.filter((name) => name.startsWith(CACHE_PREFIX) && name !== CACHE_NAME);
  await Promise.all(old.map((name) => caches.delete(name)));
}

async function cachedResponse(request: Request | string): Promise<Response | undefined> {
  return (await caches.open(CACHE_NAME)).match(request, { ignoreVary: true, ignoreSearch: true });
}

async function fileFor(request: Request): Promise<Response> {
  return (await cachedResponse(request)) ?? fetch(request);
}

/** Serves the HTML page from the network, or from the cache if the replica fails or is too slow. */
async function pageFor(event: WorkerFetchEvent): Promise<Response> {
  const cached = await cachedResponse(PAGE);
  const fromNetwork = fetch(event.request);
  if (cached === undefined) return fromNetwork;
  const copy = fromNetwork.then((page) => page.clone());
  event.waitUntil(copy.then((page) => revalidate(page, cached.clone())).catch(() => {}));
  const cachedAfterTimeout = new Promise<Response>((resolve) =>
    setTimeout(resolve, NETWORK_TIMEOUT_MS, cached),
  );
  return Promise.race([fromNetwork.catch(() => cached), cachedAfterTimeout]);
}

/**
 * Compares a fresh page with the cached one. If the HTML is the same, stores the fresh response, which updates the
 * cached headers. If the HTML no longer refers to the console's files, another application has taken over the address,
 * and this worker removes itself.
 */
async function revalidate(page: Response, cached: Response): Promise<void> {
  if (!page.ok) return;
  const copy = page.clone();
  const text = await page.text();
  if (text === (await cached.text())) await (await caches.open(CACHE_NAME)).put(PAGE, copy);
  else if (!text.includes(ASSET_PATH))
    await Promise.all([caches.delete(CACHE_NAME), worker.registration.unregister()]);
}
