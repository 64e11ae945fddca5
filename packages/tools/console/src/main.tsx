/** Entry point of the web console, which every replica serves. */
import { render } from 'preact';
import { App } from './app.js';
import { registerServiceWorker } from './service-worker/register-worker.js';
import { startSession } from './state/session.js';

const root = document.getElementById('app');
if (root !== null) render(<App />, root);
void startSession();
void registerServiceWorker();
