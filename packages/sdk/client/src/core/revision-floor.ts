/**
 * Read-your-writes and monotonic reads for stale reads, whichever replica serves them (safety rule S13 of PROTOCOL.md).
 *
 * Rule: a stale read sees at least the *floor*: the highest revision that its client had written, read or seen in a
 *   watch event when the read began.
 * Why safe: all replicas apply the same revisions in the same order, so a state at or above the floor includes all that
 *   the client has seen. A replica enforces `minRevision` itself.
 */
import type { CommandResult, ReadBounds, Response, Revision } from '@kvd/store-protocol';
import type { ReadTask } from './task.js';

export class RevisionFloor {
  revision: Revision = 0;

  raise(revision: Revision): void {
    if (revision > this.revision) this.revision = revision;
  }

  /** Raises the floor to the revision that a successful response reveals. */
  observe(response: Response): void {
    if (response.type === 'result') this.raise(revisionOfResult(response.result));
    else if ('revision' in response) this.raise(response.revision);
  }

  /** Returns the bounds for a read that begins now. */
  boundsOf(task: ReadTask, { minRevision, maxStalenessMs }: ReadBounds): ReadBounds {
    const requested = requestedRevisionOf(task);
    // The state at a revision that is known to exist never changes, so any replica that has it may serve it.
    if (requested > 0 && requested <= this.revision) return { minRevision: requested, maxStalenessMs: null };
    return { minRevision: Math.max(minRevision, this.revision), maxStalenessMs };
  }
}

/** The past revision that a read asks for, or 0 if it reads the current state. */
function requestedRevisionOf(task: ReadTask): Revision {
  return 'revision' in task ? task.revision : 0;
}

function revisionOfResult(result: CommandResult): Revision {
  if (result.type === 'outcome')
    return result.outcome.status === 'applied' ? revisionOfResult(result.outcome.result) : 0;
  return 'revision' in result ? result.revision : 0;
}
