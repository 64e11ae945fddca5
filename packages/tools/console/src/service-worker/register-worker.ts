/**
 * Registers the service worker (worker.ts) that caches this page, so that the page can be reloaded while its replica is
 * unreachable.
 */
import { signal } from '@preact/signals';

/** Where the build puts the worker. */
const WORKER = '/console/worker.js';

/** False if the browser does not allow a service worker here, as for remote addresses without TLS. */
export const isPageCached = signal(false);

interface Policy {
  createScriptURL(url: string): string;
}

/** Browsers that support Trusted Types do not accept a plain string as a script URL. */
interface TrustedTypes {
  createPolicy(name: string, policy: Policy): Policy;
}

export async function registerServiceWorker(): Promise<void> {
  const types: TrustedTypes | undefined = Reflect.get(globalThis, 'trustedTypes');
  const policy = { createScriptURL: () => WORKER };
  const url = (types?.createPolicy('kvd', policy) ?? policy).createScriptURL(WORKER);
  try {
    await navigator.serviceWorker.register(url, { scope: '/' });
    await navigator.serviceWorker.ready;
    isPageCached.value = true;
  } catch {
    // The page works without a service worker. After a failover it then offers a link to another replica for reloading.
  }
}
