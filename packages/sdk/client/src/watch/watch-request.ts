/** Checks the options of a watch and fills in defaults. */
import { checkOptions, RANGE_OPTIONS, type WatchRequest } from '@kvd/store-protocol';
import { toKeys } from '../bytes.js';
import type { WatchOptions } from '../options.js';
import { badRequest, checkNoStalenessBound, checkRevision } from '../checks.js';
import type { WatchBounds } from './watch.js';

const BUFFER_EVENTS = 4096;
/** The maximum number of buffered bytes, regardless of the number of events. */
const BUFFER_BYTES = 8 * 1024 * 1024;

/** @throws KvdError KVD_BAD_REQUEST: an option is not valid */
export function toWatchRequest(options: WatchOptions): { request: WatchRequest; bounds: WatchBounds } {
  // `lease` is accepted and ignored, so that an application can pass one options object to a put and a watch.
  checkOptions(options, [...RANGE_OPTIONS, 'key', 'fromRevision', 'lease']);
  checkNoStalenessBound('watch()', options);
  const { fromRevision, previous = false, buffer = BUFFER_EVENTS, progress = false } = options;
  if (!Number.isSafeInteger(buffer) || buffer < 1)
    throw badRequest(`buffer: ${buffer} is not a positive integer`);
  // On the wire, 0 means the present. A caller who means the beginning would silently miss all changes so far.
  if (fromRevision === 0)
    throw badRequest(
      'fromRevision: the first revision is 1; pass that to watch from the beginning, or omit the option to watch from now on',
    );
  const request = {
    ...toKeys('watch', options),
    fromRevision: checkRevision('fromRevision', fromRevision),
    previous,
  };
  return { request, bounds: { events: buffer, bytes: BUFFER_BYTES, progress } };
}
