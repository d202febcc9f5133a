/** Starts the web console. The console only talks to the HTTP API of the node that served it. */
import { render } from 'preact';

import { App } from './app.js';
import { logIn } from './data/api.js';

render(<App />, document.body.appendChild(document.createElement('div')));
// No login form is needed if the cluster has no users, or if the browser has a client certificate.
void logIn('');
