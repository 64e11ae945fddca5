/**
 * A panel of the console's Coordination view. It lists the resources of one kind, such as all locks, with a description
 * and an example kvctl command.
 */
import { type ComponentChildren, toChildArray } from 'preact';
import { Command } from '../ui/command.js';

interface PanelProps {
  readonly title: string;
  readonly help: string;
  readonly command: string;
  /** One list item for each instance. */
  readonly children: ComponentChildren;
}

export function Panel({ title, help, command, children }: PanelProps) {
  return (
    <section class="panel" aria-label={title}>
      <h2>{title}</h2>
      <p class="help">{help}</p>
      {toChildArray(children).length === 0 ? <p>None.</p> : <ul>{children}</ul>}
      <Command text={command} />
    </section>
  );
}
