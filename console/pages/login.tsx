/** The login form, which accepts a password or a token. */
import type { VNode } from 'preact';
import { useState } from 'preact/hooks';

import { logIn } from '../data/api.js';
import { base64Of, bytesOfText } from '../data/bytes.js';
import { sentence } from '../data/format.js';
import { Notice } from '../parts/basics.js';

export function LoginPage({ problem }: { problem: string }): VNode {
  const [isBusy, setBusy] = useState(false);
  const submit = (event: SubmitEvent): void => {
    event.preventDefault();
    const values = new FormData(event.target as HTMLFormElement);
    const pair = `${String(values.get('user'))}:${String(values.get('secret'))}`;
    setBusy(true);
    void logIn(pair === ':' ? '' : `Basic ${base64Of(bytesOfText(pair))}`).finally(() => setBusy(false));
  };
  return (
    <main class="login">
      <form class="card" onSubmit={submit}>
        <h1 class="brand">
          <img src="icon.svg" alt="" /> Log in to Quorate
        </h1>
        <label class="field">
          <span>User</span>
          <input name="user" autocomplete="username" autocapitalize="none" autofocus />
        </label>
        <label class="field">
          <span>Password or token</span>
          <input name="secret" type="password" autocomplete="current-password" />
        </label>
        {problem && <Notice tone="bad">{sentence(problem)}.</Notice>}
        <button class="primary" disabled={isBusy}>
          Log in
        </button>
        <small class="muted">
          With a token, leave the user empty. You stay logged in until you close or reload this page.
        </small>
      </form>
    </main>
  );
}
