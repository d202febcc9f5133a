/** The terminal of this process. */
import type { Tty } from './cli-deps.js';

const CLEAR_LINE = '\r\u001b[K';
const BOLD_RED = '\u001b[1;31m';
const PLAIN = '\u001b[0m';
const COLUMNS = 80;
const ROWS = 24;
/** With wrapping off, the terminal truncates long lines. */
const [NO_WRAP, WRAP] = ['\u001b[?7l', '\u001b[?7h'];
const HOME = '\u001b[H';
const CLEAR_REST_OF_LINE = '\u001b[K';
const CLEAR_BELOW = '\u001b[J';

export function ttyOfProcess(): Tty {
  const { stdout, stderr } = process;
  // A dumb terminal can't overwrite a line.
  const isDumb = process.env['TERM'] === 'dumb';
  const hasColors = stdout.isTTY && !isDumb && (process.env['NO_COLOR'] ?? '') === '';
  return {
    /** A getter, because initializing standard input takes longer than printing the help. */
    get ask() {
      return process.stdin.isTTY && stderr.isTTY ? ask : null;
    },
    /** Read every time, because the window can be resized. Some terminals report 0 if they don't know their width. */
    get columns() {
      return stderr.isTTY && !isDumb ? stderr.columns || COLUMNS : 0;
    },
    get width() {
      return stdout.isTTY ? stdout.columns || COLUMNS : 0;
    },
    showProgress: (line) => void stderr.write(`${CLEAR_LINE}${line}`),
    screen:
      stdout.isTTY && !isDumb
        ? { draw: (lines) => void stdout.write(drawn(lines, stdout.rows || ROWS)) }
        : null,
    emphasize: (text) => (hasColors ? `${BOLD_RED}${text}${PLAIN}` : text),
    onInterrupt: (listener) => {
      process.on('SIGINT', listener);
      return () => void process.off('SIGINT', listener);
    },
    monoMs: () => performance.now(),
    sleep: (ms) => new Promise((resolve) => void setTimeout(resolve, ms)),
  };
}

/**
 * Returns the text and escape codes that redraw the screen. They leave the cursor below the last line, where the shell
 * prompt will appear.
 */
function drawn(lines: readonly string[], rows: number): string {
  const hidden = lines.length - (rows - 1);
  const shown = hidden > 0 ? [...lines.slice(0, rows - 2), `… ${hidden + 1} more lines`] : lines;
  const text = shown.map((line) => `${line}${CLEAR_REST_OF_LINE}\n`).join('');
  return `${NO_WRAP}${HOME}${text}${CLEAR_BELOW}${WRAP}`;
}

async function ask(question: string, echo?: 'hidden'): Promise<string> {
  const { createInterface } = await import('node:readline/promises');
  // Without an output stream, readline doesn't echo the input.
  const lines = createInterface({
    input: process.stdin,
    terminal: true,
    ...(echo ? {} : { output: process.stderr }),
  });
  if (echo) process.stderr.write(question);
  // Without a SIGINT listener, readline would swallow Ctrl-C.
  lines.on('SIGINT', () => process.kill(process.pid, 'SIGINT'));
  try {
    return await lines.question(question);
  } finally {
    lines.close();
    if (echo) process.stderr.write('\n');
  }
}
