/** A command's arguments as SLOWLOG and MONITOR show them: without passwords, and in the slow log shortened. */
import { isWord, textOf } from '../dispatch/arguments.js';
import type { Arguments } from '../protocol/parser.js';
import { ARGUMENT_BYTES_SHOWN_MAX, withHiddenBytes } from './slow-log.js';

const ARGUMENTS_SHOWN_MAX = 32;
const LINE_CHARACTERS_MAX = 64 * 1024;
const HIDDEN = '(redacted)';
/** Arguments behind the word AUTH of HELLO: a user and a password. */
const HELLO_SECRETS = 2;
/** Characters that have an escape of their own between quotes. */
const ESCAPES: Readonly<Record<string, string>> = {
  '\\': '\\\\',
  '"': '\\"',
  '\n': '\\n',
  '\r': '\\r',
  '\t': '\\t',
  '\x07': '\\a',
  '\b': '\\b',
};

/** At most 32 arguments of at most 128 bytes, each byte as one character; the rest is counted. */
export function shortArguments(args: Arguments): string[] {
  const shown = args.count > ARGUMENTS_SHOWN_MAX ? ARGUMENTS_SHOWN_MAX - 1 : args.count;
  const isSecret = secretsOf(args);
  const texts = Array.from({ length: shown }, (_, index) => {
    if (isSecret(index)) return HIDDEN;
    return withHiddenBytes(
      textOf(args, index, ARGUMENT_BYTES_SHOWN_MAX),
      args.end(index) - args.start(index),
    );
  });
  if (shown < args.count) texts.push(`... (${args.count - shown} more arguments)`);
  return texts;
}

/** The arguments between quotes, as a line of MONITOR has them. A very long line is cut off. */
export function quotedArguments(args: Arguments): string {
  const isSecret = secretsOf(args);
  let line = '';
  for (let index = 0; index < args.count; index++) {
    if (line.length > LINE_CHARACTERS_MAX) return `${line} ... (${args.count - index} more arguments)`;
    const text = isSecret(index) ? HIDDEN : textOf(args, index, LINE_CHARACTERS_MAX);
    line += `${index === 0 ? '' : ' '}"${text.replace(/[^ !#-[\]-~]/g, escapeCharacter)}"`;
  }
  return line;
}

function escapeCharacter(character: string): string {
  return ESCAPES[character] ?? `\\x${character.charCodeAt(0).toString(16).padStart(2, '0')}`;
}

/** Tells which arguments are users or passwords. */
export function secretsOf(args: Arguments): (index: number) => boolean {
  if (isWord(args, 0, 'acl')) {
    // DRYRUN has a whole command, which may be AUTH.
    return (index) => index > 1 && (isWord(args, 1, 'dryrun') || /(^|[ (])[><#!]/.test(textOf(args, index)));
  }
  if (isWord(args, 0, 'config')) return (index) => index > 2 && /pass|auth/i.test(textOf(args, index - 1));
  if (isWord(args, 0, 'auth')) return (index) => index > 0;
  if (!isWord(args, 0, 'hello')) return () => false;
  for (let at = 2; at < args.count; at++) {
    if (isWord(args, at, 'auth')) return (index) => index > at && index <= at + HELLO_SECRETS;
  }
  return () => false;
}
