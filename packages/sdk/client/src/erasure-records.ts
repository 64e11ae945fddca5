/** What restores, imports and kvctl need from the cluster's erasure table besides its list. Not part of the public API. */
import type { ErasedKeysRequest, Response, ResponseOf } from '@kvd/store-protocol';
import type { OperationOptions } from './options.js';
import { type Caller, unexpectedResponse } from './requests/caller.js';
import { asDone } from './results.js';

/** @internal */
export class ErasureRecords {
  constructor(private readonly caller: Caller) {}

  /** Tells which versions have been erased. Without any, it only describes the table. */
  check(
    { access = 'read', versions = [], copiedMs = null }: Partial<ErasedKeysRequest> = {},
    options: OperationOptions = {},
  ): Promise<ResponseOf<'erased-keys'>> {
    const request = { type: 'erased-keys', access, versions, copiedMs } as const;
    return this.caller.submit(request, asErasedKeys, options);
  }

  /** Removes the oldest records, up to and including `through`, as far as rule E6 allows. */
  forget(through: number): Promise<void> {
    return this.caller.mutate({ type: 'forget-erasures', through }, asDone, undefined);
  }
}

function asErasedKeys(response: Response): ResponseOf<'erased-keys'> {
  if (response.type !== 'erased-keys') throw unexpectedResponse(response, 'not-done');
  return response;
}
