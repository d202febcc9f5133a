/** Starts the web console. It talks to the HTTP API of the node that has served it, and to nothing else. */
import { render } from 'preact';

import { App } from './app.js';
import { logIn } from './data/api.js';

render(<App />, document.body.appendChild(document.createElement('div')));
// A cluster without users, or a client certificate, needs no form.
void logIn('');
