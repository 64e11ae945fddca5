// Enrolls patients in a trial. Each patient's events are handled in order, and a workflow waits 14 days for consent.
import { realpathSync } from 'node:fs';
import { fileURLToPath } from 'node:url';
import { connect, op, PermanentError } from '@kvd/client';

export const DAY = 24 * 60 * 60 * 1000;

/** Starts the workers, and returns a function that submits an event. Any number of processes may run this. */
export function startEnrollment(kv, mail) {
  const events = kv.queue('patient-events');
  events.work((job) => job.transact('apply', operationOf(job.group, job.data)), { concurrency: 10 });
  kv.queue('enroll').workflow(enroll, { concurrency: 10 });
  kv.queue('randomizer').work(() => (Math.random() < 0.5 ? 'treatment' : 'placebo'));

  async function enroll(job) {
    const { email } = job.data;
    await job.step('send form', () => mail(email, 'Please sign the consent form'));
    const consent = await job.waitFor('signed', { timeoutMs: 14 * DAY });
    if (consent === undefined) throw new PermanentError('no consent within 14 days');
    const arm = await job.call('randomize', 'randomizer', job.data);
    await job.transact('record', op.put(`arm/${job.id}`, arm), op.add('enrolled', 1));
    await job.sleep('until reminder', 7 * DAY);
    await job.step('remind', () => mail(email, 'Your first visit is due'));
  }

  // A group runs one job at a time, so a signature never overtakes its registration.
  return (patient, event) => events.add(event, { group: patient, maxBackoffMs: 60_000 });
}

/** The patient's id is also the id of the workflow, so a repeated registration does not start a second one. */
function operationOf(patient, event) {
  switch (event.type) {
    case 'registered':
      return op.enqueue('enroll', { email: event.email }, { id: patient, keepMs: 365 * DAY });
    case 'signed':
      return op.signal('enroll', patient, 'signed', { by: event.by });
    case 'withdrawn':
      return op.cancel('enroll', patient);
    default:
      throw new PermanentError(`unknown event type: ${event.type}`);
  }
}

// When run as a program, enrolls one patient.
if (process.argv[1] && realpathSync(process.argv[1]) === fileURLToPath(import.meta.url)) {
  const kv = await connect({ endpoints: process.argv[2] ?? '127.0.0.1:15000' });
  const submit = startEnrollment(kv, (to, subject) => console.log(`mail to ${to}: ${subject}`));
  const patient = `patient-${Date.now()}`;
  const fromRevision = (await kv.revision()) + 1;
  await submit(patient, { type: 'registered', email: 'patient@example.com' });
  await submit(patient, { type: 'signed', by: 'post' });
  for await (const _ of kv.watch({ key: `arm/${patient}`, fromRevision })) break;
  console.log('the patient is enrolled, and gets a reminder in 7 days');
  await kv.close();
}
