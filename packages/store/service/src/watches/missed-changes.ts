/**
 * Groups the changes since a revision by watched range. When many watchers catch up from the same revision, the recent
 * revisions are then scanned once, and not once for each watcher.
 */
import type { Revision, RevisionEvents } from '@kvd/store-protocol';
import type { WatchGroup } from './watcher.js';
import { type PositionedEvent, keyOf } from './watch-messages.js';
import type { WatchRanges } from './watch-ranges.js';

const NONE: readonly PositionedEvent[] = [];

export class MissedChanges {
  private readonly byGroup = new Map<WatchGroup, PositionedEvent[]>();

  /** @param revisions all revisions from `from` on */
  constructor(
    readonly from: Revision,
    revisions: readonly RevisionEvents[],
    ranges: Pick<WatchRanges, 'find'>,
  ) {
    for (const { revision, events } of revisions)
      for (const [index, event] of events.entries())
        ranges.find(keyOf(event), (group) => this.add(group, { revision, index, event }));
  }

  forGroup(group: WatchGroup): readonly PositionedEvent[] {
    return this.byGroup.get(group) ?? NONE;
  }

  private add(group: WatchGroup, change: PositionedEvent): void {
    const changes = this.byGroup.get(group);
    if (changes === undefined) this.byGroup.set(group, [change]);
    else changes.push(change);
  }
}
