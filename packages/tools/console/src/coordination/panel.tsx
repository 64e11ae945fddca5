/**
 * A panel of the console's Coordination view. It lists the resources of one kind, such as all locks, with a description
 * and an example kvctl command.
 */
import { useSignal } from '@preact/signals';
import { type ComponentChildren, toChildArray } from 'preact';
import { Command } from '../ui/command.js';
import { Button } from '../ui/controls.js';
import { count } from '../ui/format.js';
import { HelpText } from '../ui/text.js';

const ITEMS_SHOWN = 100;

interface PanelProps {
  readonly title: string;
  readonly help: string;
  readonly command: string;
  /** False if there are further resources, which have not been read. */
  readonly isComplete?: boolean;
  /** The beginning of the names that are listed, if the user has typed one. */
  readonly filter?: string;
  /** One list item for each instance. */
  readonly children: ComponentChildren;
}

export function Panel({ title, help, command, isComplete = true, filter = '', children }: PanelProps) {
  const items = toChildArray(children);
  return (
    <section class="panel" aria-label={title}>
      <h2>{title}</h2>
      <p class="help">{help}</p>
      {!isComplete && <p>This list is incomplete. Enter the beginning of a name above, or read more keys.</p>}
      {items.length === 0 && isComplete && (
        <p>{filter === '' ? 'None.' : `No names begin with ${filter}.`}</p>
      )}
      {items.length > 0 && <LongList>{items}</LongList>}
      <Command text={command} />
    </section>
  );
}

/** Shows the first items of a list, says how many there are, and shows more on request. */
export function LongList({
  label,
  children,
}: {
  readonly label?: string;
  readonly children: ComponentChildren;
}) {
  const limit = useSignal(ITEMS_SHOWN);
  const items = toChildArray(children);
  return (
    <>
      <ul aria-label={label}>{items.slice(0, limit.value)}</ul>
      {items.length > limit.value && (
        <HelpText>
          Showing the first {count(limit.value)} of {count(items.length)}.{' '}
          <Button class="small" onClick={() => (limit.value *= 10)}>
            Show more
          </Button>
        </HelpText>
      )}
    </>
  );
}
