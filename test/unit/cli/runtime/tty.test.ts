/** Tests `ttyOfProcess` on a real terminal, provided by script(1). */
import { spawn } from 'node:child_process';
import { existsSync } from 'node:fs';
import { expect, it, type TestContext } from 'vitest';

import { skipWithout } from '../../../support/platforms/features.js';

const SCRIPT = '/usr/bin/script';
const ROWS = 5;
const COLUMNS = 33;
const CTRL_C = '\u0003';

interface Ended {
  readonly code: number | null;
  readonly seen: string;
}

/** Runs code that uses `tty` on a terminal, and types each answer when its prompt appears. */
function atTerminal(
  lines: string,
  environment: Readonly<Record<string, string>> = {},
  replies: readonly (readonly [string, string])[] = [],
): Promise<Ended> {
  const program = `import { ttyOfProcess } from './src/cli/runtime/tty.ts'; const tty = ttyOfProcess(); ${lines}`;
  const command = `stty rows ${ROWS} cols ${COLUMNS}; exec "$NODE" --import tsx --input-type=module -e "$PROGRAM"`;
  const { NO_COLOR: _, ...inherited } = process.env;
  const child = spawn(SCRIPT, ['-qec', command, '/dev/null'], {
    env: {
      ...inherited,
      TERM: 'xterm',
      SHELL: '/bin/sh',
      NODE: process.execPath,
      PROGRAM: program,
      ...environment,
    },
  });
  const open = [...replies];
  let seen = '';
  let from = 0;
  child.stdout.on('data', (bytes: Buffer) => {
    seen += bytes.toString();
    const [question, reply] = open[0] ?? [];
    if (question === undefined || !seen.includes(question, from)) return;
    from = seen.length;
    open.shift();
    child.stdin.write(reply);
  });
  return new Promise((resolve) => child.once('close', (code) => resolve({ code, seen })));
}

const LOOK = `console.log(JSON.stringify({
  columns: tty.columns, width: tty.width, asks: tty.ask !== null,
  draws: tty.screen !== null, stands: tty.emphasize('out') }))`;
const RED = '\u001b[1;31mout\u001b[0m';

const needsScript = (context: TestContext): void => {
  skipWithout('script(1) from util-linux', context);
  if (!existsSync(SCRIPT)) context.skip(`${SCRIPT} is not installed (apt-get install bsdutils)`);
};

it.for([
  ['in colours', {}, { columns: COLUMNS, draws: true, stands: RED }],
  ['without colors if NO_COLOR is set', { NO_COLOR: '1' }, { columns: COLUMNS, draws: true, stands: 'out' }],
  ['without redrawing if TERM is dumb', { TERM: 'dumb' }, { columns: 0, draws: false, stands: 'out' }],
] as const)('a terminal is written to %s', async ([, environment, expected], context) => {
  needsScript(context);
  const { code, seen } = await atTerminal(LOOK, environment);
  expect([code, JSON.parse(seen)]).toEqual([0, { width: COLUMNS, asks: true, ...expected }]);
});

it('the output fits the window, and the last line summarizes the rest', async (context) => {
  needsScript(context);
  const { seen } = await atTerminal(`tty.screen.draw(['a', 'b', 'c', 'd', 'e', 'f'])`);
  const shown = seen.replace(/\u001b\[[?\d]*[A-Za-z]/g, '').split('\r\n');
  expect(shown).toEqual(['a', 'b', 'c', '… 3 more lines', '']);
});

it('an answer is read, and Ctrl-C is detected, even during a prompt', async (context) => {
  needsScript(context);
  const lines = `
    void tty.sleep(60_000);
    const interrupted = () => new Promise((resolve) => tty.onInterrupt(resolve));
    console.log('got ' + await tty.ask('first? '));
    const first = interrupted();
    console.log('working');
    await first;
    const second = interrupted();
    void tty.ask('second? ');
    await second;
    process.exit(7);`;
  const { code, seen } = await atTerminal(lines, {}, [
    ['first? ', 'yes\r'],
    ['working', CTRL_C],
    ['second? ', CTRL_C],
  ]);
  expect(seen).toContain('got yes');
  expect(code).toBe(7);
});
