/**
 * The worker thread that hashes passwords. It blocks neither the event loop nor the thread pool that writes the log,
 * where asynchronous hashing would compete with the writes.
 */
import { parentPort } from 'node:worker_threads';
import { hashPassword, verifyPassword } from './password-hash.js';

export type PasswordTask =
  | { readonly type: 'hash'; readonly password: string }
  | { readonly type: 'check'; readonly password: string; readonly hash: string | null };

parentPort?.on('message', (task: PasswordTask) => {
  parentPort?.postMessage(
    task.type === 'hash' ? hashPassword(task.password) : verifyPassword(task.password, task.hash),
  );
});
