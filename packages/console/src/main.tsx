/** Entry point of the web console, which every replica serves. */
import { render } from 'preact';
import { App } from './app.js';
import { keepPage } from './reload/keep-page.js';
import { begin } from './state/session.js';

const place = document.getElementById('app');
if (place !== null) render(<App />, place);
void begin();
void keepPage();
