/** Shows the concurrency limits and the rate limit of a queue, and has the form that changes the concurrency limits. */
import { useSignal } from '@preact/signals';
import { call } from '../api/call.js';
import { Form } from '../ui/controls.js';
import { count, formatDuration, plural } from '../ui/format.js';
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
        {rateLimit ? `${plural(rateLimit.jobs, 'job')} per ${formatDuration(rateLimit.perMs)}` : 'none'}.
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

function ConcurrencyForm({ queue, actions }: LimitsProps) {
  const total = useSignal(String(queue.concurrency.total ?? ''));
  const perGroup = useSignal(String(queue.concurrency.perGroup));
  const save = (): Promise<void> =>
    actions.run('The concurrency limits were saved.', () => {
      const query = new URLSearchParams({ per_group: String(Number(perGroup.value)) });
      if (total.value !== '') query.set('total', String(Number(total.value)));
      return call(`${apiPath('queues', queue.name, 'settings', 'concurrency')}?${query}`, { method: 'POST' });
    });
  return (
    <Form onSend={save}>
      <label>
        Total
        <input
          type="number"
          min={1}
          placeholder="no limit"
          value={total.value}
          onInput={(event) => (total.value = event.currentTarget.value)}
        />
      </label>
      <label>
        Per group
        <input
          type="number"
          min={1}
          required
          value={perGroup.value}
          onInput={(event) => (perGroup.value = event.currentTarget.value)}
        />
      </label>
      <button type="submit">Save</button>
      <HelpText>The jobs of a group run in order only if the limit per group is 1.</HelpText>
    </Form>
  );
}
