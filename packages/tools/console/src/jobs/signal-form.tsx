/** The form that sends a signal to a job. It suggests the signals for which the job is waiting. */
import { useSignal } from '@preact/signals';
import { bytesOf, escapeForDisplay, percentEncode, textOf, toArray } from '../api/bytes.js';
import { errorMessageOf } from '../api/call.js';
import { Form, TextField } from '../ui/controls.js';
import { useWriter } from '../ui/hooks.js';
import { ErrorMessage } from '../ui/text.js';
import type { Actions } from './actions.js';
import type { Job } from './jobs.js';
import { actionPath } from './paths.js';
import type { CallEntry } from './timeline.js';

interface SignalFormProps {
  readonly job: Job;
  readonly pendingWaits: readonly CallEntry[];
  readonly actions: Actions;
}

export function SignalForm({ job, pendingWaits, actions }: SignalFormProps) {
  const awaited = new Set(
    pendingWaits.flatMap((entry) => (entry.signal ? [textOf(entry.signal) ?? ''] : [])),
  );
  const name = useSignal('');
  const data = useSignal('');
  const dataError = useSignal('');
  const writer = useWriter([job.addedMs]);
  const send = async (): Promise<void> => {
    const json = data.value.trim() || 'null';
    // The HTTP API takes a body that is not JSON as a string, so a typo would reach the job unnoticed.
    dataError.value = job.isCanceled
      ? 'The signal was not sent, because the job was canceled, and will not receive it.'
      : syntaxErrorOf(json);
    if (dataError.value !== '') return;
    const signal = bytesOf(name.value);
    await actions.run(`The signal ${escapeForDisplay(signal)} was sent.`, async () => {
      const path = `${actionPath(job, 'signal')}&name=${percentEncode(signal)}`;
      await writer.send([signal, json], { method: 'POST', path, body: toArray(bytesOf(json)) });
      // A signal cannot be taken back, so a second press of Enter must not send it again.
      name.value = '';
      data.value = '';
    });
  };
  return (
    <section class="job-section" aria-label="Send a signal">
      <h2>Send a signal</h2>
      <Form onSend={send}>
        <label>
          Signal name
          <TextField text={name} required list="awaited-signals" autocomplete="off" />
        </label>
        <datalist id="awaited-signals">
          {[...awaited].map((signal) => (
            <option key={signal} value={signal} />
          ))}
        </datalist>
        <label class="wide">
          Data, as JSON
          <TextField text={data} placeholder="null" autocomplete="off" spellcheck={false} />
        </label>
        <button type="submit">Send signal</button>
      </Form>
      <ErrorMessage text={dataError.value} />
    </section>
  );
}

function syntaxErrorOf(json: string): string {
  try {
    JSON.parse(json);
    return '';
  } catch (error) {
    return `The signal was not sent, because its data is not valid JSON: ${errorMessageOf(error)}`;
  }
}
