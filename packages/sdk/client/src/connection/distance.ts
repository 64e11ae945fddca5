/** Decides which of two replicas is nearer to this client, from measured round trips, sites and the client's hint. */

/** A replica within this round trip is local: no other replica can be nearer by enough to matter. */
export const LOCAL_MS = 5;
/** To count as nearer, a round trip must be shorter by LOCAL_MS and by this fraction, so that noise decides nothing. */
const MARGIN_FRACTION = 0.25;

export interface Distance {
  readonly roundTripMs: number;
  /** Empty if the replica has no site, or does not report it. */
  readonly site: string;
}

/** Whether `a` is clearly nearer than `b`. The hinted site wins unless the measurements contradict it. */
export function isNearer(a: Distance, b: Distance, hintedSite: string): boolean {
  if (a.site !== '' && a.site === b.site) return false;
  if (isFaster(a, b)) return true;
  return hintedSite !== '' && a.site === hintedSite && !isFaster(b, a);
}

function isFaster(a: Distance, b: Distance): boolean {
  return b.roundTripMs - a.roundTripMs > Math.max(LOCAL_MS, a.roundTripMs * MARGIN_FRACTION);
}
