/** A prompt for Redis commands. They run through `/v1/call`, so the server applies the user's permissions, quotas and audit rules. */
import type { VNode } from 'preact';
import { useLayoutEffect, useRef, useState } from 'preact/hooks';

import { messageOf, sendJson, session } from '../data/api.js';
import { base64Of, printable } from '../data/bytes.js';
import { Cell, useCell } from '../data/cell.js';
import { formatReply, isDestructive, parseCommand, type Reply } from '../data/commands.js';
import { Card } from '../parts/basics.js';
import { ask } from '../parts/dialog.js';

const HISTORY_MAX = 100;
const DATABASES = Array.from({ length: 16 }, (_, database) => database);

interface Entry {
  readonly line: string;
  readonly database: number;
  readonly output: string;
  readonly isError?: boolean;
}

/** Commands can contain secrets, so the history is only kept in memory, and only until the user logs out. */
const history = new Cell<readonly Entry[]>([]);
session.listeners.add(() => (history.value = []));

async function run(line: string, database: number): Promise<void> {
  const pending: Entry = { line, database, output: 'Running…' };
  history.value = [...history.value, pending].slice(-HISTORY_MAX);
  const result = await execute(line, database).then(
    (output) => ({ output }),
    (error: unknown) => ({ output: `(error) ${messageOf(error)}`, isError: true }),
  );
  history.value = history.value.map((entry) => (entry === pending ? { ...entry, ...result } : entry));
}

async function execute(line: string, database: number): Promise<string> {
  const [name = new Uint8Array(0), ...args] = parseCommand(line);
  const response = await sendJson('POST', 'call', {
    command: printable(name),
    argsBase64: args.map(base64Of),
    database,
  });
  return formatReply((await response.json()) as Reply);
}

function needsConfirmation(line: string): boolean {
  try {
    return isDestructive(parseCommand(line));
  } catch {
    return false; // `run` reports the syntax error
  }
}

export function PromptPage(): VNode {
  const entries = useCell(history);
  const [line, setLine] = useState('');
  const [database, setDatabase] = useState(0);
  /** How many commands the user has gone back with the arrow keys. */
  const [stepsBack, setStepsBack] = useState(0);
  const log = useRef<HTMLDivElement>(null);
  useLayoutEffect(() => log.current?.scrollTo(0, log.current.scrollHeight), [entries]);

  const start = (): void => {
    setLine('');
    setStepsBack(0);
    void run(line, database);
  };
  const submit = (event: SubmitEvent): void => {
    event.preventDefault();
    if (line.trim() === '') return;
    if (!needsConfirmation(line)) return start();
    ask({
      title: 'Run this command?',
      body: (
        <>
          <p>It can delete or overwrite data in database {database}.</p>
          <pre class="wrapped">{line}</pre>
        </>
      ),
      confirm: 'Run',
      isDangerous: true,
      run() {
        start();
        return Promise.resolve('');
      },
    });
  };
  const recall = (event: KeyboardEvent): void => {
    const steps = stepsBack + (event.key === 'ArrowUp' ? 1 : event.key === 'ArrowDown' ? -1 : 0);
    if (steps === stepsBack || steps < 0 || steps > entries.length) return;
    event.preventDefault();
    setStepsBack(steps);
    setLine(entries[entries.length - steps]?.line ?? '');
  };

  return (
    <Card
      title="Run a Redis command"
      hint="Runs data commands that take keys, with your permissions. For server commands such as INFO, use redis-cli."
      actions={entries.length > 0 && <button onClick={() => (history.value = [])}>Clear</button>}
    >
      <div ref={log} class="transcript code" role="log" aria-label="Command output" tabIndex={0}>
        {entries.length === 0 && (
          <p class="muted">Try HGETALL user:1 or TTL "my key". Press ↑ and ↓ to recall earlier commands.</p>
        )}
        {entries.map((entry, i) => (
          <div key={i}>
            <b class="wrapped">
              <span class="muted">{entry.database === 0 ? '>' : `[${entry.database}]>`}</span> {entry.line}
            </b>
            <p class={entry.isError ? 'wrapped bad' : 'wrapped'}>{entry.output}</p>
          </div>
        ))}
      </div>
      <form class="search" onSubmit={submit}>
        <input
          class="code"
          aria-label="Command"
          placeholder="Command"
          value={line}
          onInput={(event) => setLine(event.currentTarget.value)}
          onKeyDown={recall}
          autocomplete="off"
          autocapitalize="none"
          spellcheck={false}
        />
        <select aria-label="Database" onChange={(event) => setDatabase(Number(event.currentTarget.value))}>
          {DATABASES.map((number) => (
            <option key={number} value={number}>
              Database {number}
            </option>
          ))}
        </select>
        <button class="primary">Run</button>
      </form>
    </Card>
  );
}
