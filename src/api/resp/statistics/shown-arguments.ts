/** A command's arguments as SLOWLOG and MONITOR show them: without passwords, and in the slow log shortened. */
import { PARAMETERS } from '../commands/server/config-parameters.js';
import { isWord, textOf, type Arguments } from '../../../kv/index.js';
import { ARGUMENT_BYTES_SHOWN_MAX, withHiddenBytes } from './slow-log.js';

const ARGUMENTS_SHOWN_MAX = 32;
const LINE_CHARACTERS_MAX = 64 * 1024;
const HIDDEN = '(redacted)';
const SECRET_SETTING = /pass|auth/i;
/** The last argument that is shown, by subcommand of ACL. DRYRUN has a whole command, which may be AUTH. */
const ACL_LAST_SHOWN: ReadonlyMap<string, number> = new Map([
  ['dryrun', 1],
  ['deluser', Infinity],
  ...['help', 'list', 'load', 'save', 'users', 'whoami'].map((name) => [name, 1] as const),
  ...['cat', 'genpass', 'getuser', 'log', 'setuser'].map((name) => [name, 2] as const),
]);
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

/**
 * Returns which arguments may be passwords. A mistyped command can have its password anywhere, so in a command that takes
 * one, only arguments that are known to be something else are shown.
 */
export function secretsOf(args: Arguments): (index: number) => boolean {
  if (isWord(args, 0, 'auth')) return (index) => index > 0;
  if (isWord(args, 0, 'hello')) return secretsOfHello(args);
  if (args.count > 1 && isWord(args, 0, 'acl')) return secretsOfAcl(args);
  if (isWord(args, 0, 'config')) return secretsOfConfig(args);
  return () => false;
}

function secretsOfHello(args: Arguments): (index: number) => boolean {
  const shown = new Set([0]);
  let at = 1;
  if (at < args.count && /^\d$/.test(textOf(args, at))) shown.add(at++);
  while (at < args.count) {
    const isName = isWord(args, at, 'setname');
    if (!isName && !isWord(args, at, 'auth')) break;
    shown.add(at);
    if (isName) shown.add(at + 1);
    at += isName ? 2 : 3;
  }
  return (index) => !shown.has(index);
}

function secretsOfAcl(args: Arguments): (index: number) => boolean {
  const lastShown = ACL_LAST_SHOWN.get(textOf(args, 1).toLowerCase()) ?? 0;
  return (index) => index > lastShown || (index > 1 && /(^|[ (])[><#!]/.test(textOf(args, index)));
}

/** From the first name that suggests a password on, only known settings that aren't passwords are shown. */
function secretsOfConfig(args: Arguments): (index: number) => boolean {
  let first = 1;
  while (first < args.count && !SECRET_SETTING.test(textOf(args, first))) first++;
  const isHarmless = (at: number): boolean =>
    PARAMETERS.some(({ name }) => isWord(args, at, name) && !SECRET_SETTING.test(name));
  return (index) => {
    if (index < first) return false;
    if (index === first) return !/^[a-z-]*(pass|auth)$/i.test(textOf(args, index));
    return index === first + 1 || !isHarmless(index - ((index - first) % 2));
  };
}
