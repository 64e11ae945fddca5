/** Shows the concurrency limits and the rate limit of a queue, and has the form that changes the concurrency limits. */
import { useSignal } from '@preact/signals';
import { Form } from '../ui/controls.js';
import { count, formatInterval, plural } from '../ui/format.js';
import { useWriter } from '../ui/hooks.js';
import { HelpText } from '../ui/text.js';
import { type Actions } from './actions.js';
import { apiPath } from './paths.js';
import type { QueueDetails } from './queues.js';

interface LimitsProps {
  readonly queue: QueueDetails;
  readonly actions: Actions;
}

export function QueueLimits({ queue, actions }: LimitsProps) {
  const { concurrency, rateLimit } = queue;
  const total = concurrency.total === null ? 'no total limit' : `${count(concurrency.total)} in total`;
  const isEditing = useSignal(false);
  return (
    <>
      <HelpText>
        {`Concurrency: ${total}, ${count(concurrency.perGroup)} per group. `}
        Rate limit:{' '}
        {rateLimit ? `${plural(rateLimit.jobs, 'job')} per ${formatInterval(rateLimit.perMs)}` : 'none'}.
      </HelpText>
      {actions.isAllowed && (
        <details onToggle={(event) => (isEditing.value = event.currentTarget.open)}>
          <summary>Change the concurrency limits</summary>
          {isEditing.value && <ConcurrencyForm queue={queue} actions={actions} />}
        </details>
      )}
    </>
  );
}

interface ConcurrencyFields {
  readonly total: string;
  readonly perGroup: string;
  /** The revision of the limits that the user saw. Only these may be overwritten. */
  readonly revision: number;
}

/** Shows the current limits until the user begins to edit them. */
function ConcurrencyForm({ queue: { name, concurrency }, actions }: LimitsProps) {
  const edited = useSignal<ConcurrencyFields | null>(null);
  const fields = edited.value ?? {
    total: String(concurrency.total ?? ''),
    perGroup: String(concurrency.perGroup),
    revision: concurrency.revision,
  };
  const { total, perGroup, revision } = fields;
  const writer = useWriter();
  const save = async (): Promise<void> => {
    await actions.run('The concurrency limits were saved.', () => {
      const query = new URLSearchParams({
        per_group: String(Number(perGroup)),
        if_revision: String(revision),
      });
      if (total !== '') query.set('total', String(Number(total)));
      const path = `${apiPath('queues', name, 'settings', 'concurrency')}?${query}`;
      return writer.send([path], { method: 'POST', path });
    });
    if (!writer.isInDoubt.value) edited.value = null;
  };
  return (
    <Form onSend={save}>
      <label>
        Total
        <input
          type="number"
          min={1}
          placeholder="no limit"
          value={total}
          onInput={(event) => (edited.value = { ...fields, total: event.currentTarget.value })}
        />
      </label>
      <label>
        Per group
        <input
          type="number"
          min={1}
          required
          value={perGroup}
          onInput={(event) => (edited.value = { ...fields, perGroup: event.currentTarget.value })}
        />
      </label>
      <button type="submit">Save</button>
      <HelpText>The jobs of a group run in order only if the limit per group is 1.</HelpText>
    </Form>
  );
}
