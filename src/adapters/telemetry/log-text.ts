/** A line of the log for people. Pure. Nothing that a client has sent can begin a new line, or control the terminal. */
import type { LogFields } from '../../ports/index.js';

/** The parameters of ANSI's graphic rendition. */
const DIM = 2;
const COLOUR_OF_LEVEL: Readonly<Record<string, number>> = { debug: 34, info: 32, warn: 33, error: 31 };
const COMPONENT_WIDTH = 11;

export function textOfLine(line: LogFields, hasColours: boolean): string {
  const { time, level, component, event, pid: _, ...fields } = line;
  const paint = (code: number, text: string): string => (hasColours ? `\x1b[${code}m${text}\x1b[0m` : text);
  const words = [
    paint(DIM, String(time)),
    paint(COLOUR_OF_LEVEL[String(level)] ?? DIM, String(level).toUpperCase().padEnd(5)),
    paint(DIM, String(component).padEnd(COMPONENT_WIDTH)),
    escaped(String(event)),
    ...Object.entries(fields).map(([name, value]) => paint(DIM, `${name}=`) + textOf(value)),
  ];
  return `${words.join(' ')}\n`;
}

function textOf(value: unknown): string {
  return typeof value === 'string' && /^[\w.:/@-]+$/.test(value) ? value : escaped(JSON.stringify(value));
}

function escaped(text: string): string {
  return text.replace(/\p{Cc}/gu, (control) => `\\u${control.charCodeAt(0).toString(16).padStart(4, '0')}`);
}
