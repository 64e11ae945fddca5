/** A cluster without the capability `erasure-guards` does not check restores, so kvctl lists its erasures beforehand. */
import { type KvdClient, KvdError } from '@kvd/client';
import { type Erasure, versionOf } from '@kvd/protocol';
import { type Context, defined } from '../../context.js';

/** Returns the erasures that the token may see, and warns about the others. */
export async function listedErasures({ out, stop }: Context, client: KvdClient): Promise<readonly Erasure[]> {
  out.log(
    `kvctl: warning: below cluster version ${versionOf('erasure-guards')}, erased values may be restored if this token may not list their erasure, or if they are erased meanwhile`,
  );
  try {
    return (await client.erasures(defined({ signal: stop }))).erasures;
  } catch (error) {
    if (error instanceof KvdError && error.code === 'KVD_FORBIDDEN') return [];
    throw error;
  }
}
