/** Parsers for the cluster settings whose values have a syntax of their own. */
import * as z from 'zod';
import type { Network } from '../ports/index.js';

// ---- access settings --------------------------------------------------------------------------------------------
//
// Reads the cluster's settings about access: the allow lists of listeners, and the rules of the audit trail.

/** Which commands on data the audit trail records. */
export interface AuditRule {
  /** Empty: all keys. */
  readonly prefix: string;
  /** Empty: all users. */
  readonly user: string;
  readonly oneIn: number;
}

/** `ADDRESS[/BITS][@PORT]`, with commas between several. Null if the text is none. */
export function parseNetworks(text: string): Network[] | null {
  return allOrNull(text.split(',').map(parseNetwork));
}

function parseNetwork(text: string): Network | null {
  const [, address = '', given, port = '0'] =
    /^([^/@]+)(?:\/(\d{1,3}))?(?:@(\d{1,5}))?$/.exec(text.trim()) ?? [];
  const isV6 = address.includes(':');
  const bitsMax = isV6 ? 128 : 32;
  const bits = Number(given ?? bitsMax);
  const isAddress = (isV6 ? z.regexes.ipv6 : z.regexes.ipv4).test(address);
  return isAddress && bits <= bitsMax && Number(port) <= 65_535
    ? { address, bits, port: Number(port) }
    : null;
}

/** `prefix=P,user=U,oneIn=N`, of which any part is enough, with blanks between several rules. Null if the text is none. */
export function parseAuditRules(text: string): AuditRule[] | null {
  return allOrNull(text.trim().split(/ +/).map(parseAuditRule));
}

function parseAuditRule(text: string): AuditRule | null {
  const rule = { prefix: '', user: '', oneIn: 1 };
  for (const part of text.split(',')) {
    const [, name, value = ''] = /^(\w+)=(.+)$/.exec(part) ?? [];
    if (name === 'prefix') rule.prefix = value.replace(/\*$/, '');
    else if (name === 'user') rule.user = value;
    else if (name === 'oneIn' && /^[1-9]\d{0,8}$/.test(value)) rule.oneIn = Number(value);
    else return null;
  }
  return rule;
}

function allOrNull<T>(items: readonly (T | null)[]): T[] | null {
  return items.includes(null) ? null : (items as T[]);
}

// ---- keyspace events --------------------------------------------------------------------------------------------
//
// The value of `notify-keyspace-events`, as Redis writes it: `K` and `E` choose the channels, each other letter a class of
// events, and `A` all classes but `m` and `n`.

const CLASSES = 'g$lshzxetd';
/** Classes and channels of Redis 8. They are accepted and dropped, since there are no such events here. */
const NEWER = 'ocaSTIV';
const KNOWN = new Set(`A${CLASSES}KEmn${NEWER}`);

/** Returns the letters in Redis' order; null if there is an unknown one. */
export function readKeyspaceEvents(text: string): string | null {
  const letters = new Set(text);
  for (const letter of letters) if (!KNOWN.has(letter)) return null;
  const hasAll = letters.has('A') || [...CLASSES].every((letter) => letters.has(letter));
  const keep = (some: string): string => [...some].filter((letter) => letters.has(letter)).join('');
  return hasAll ? `A${keep('KEm')}` : keep(`${CLASSES}nKEm`);
}

/** Whether events of this class are wanted, on some channel. */
export function wantsKeyspaceEvents(events: string, eventClass: string): boolean {
  return (events.includes('A') || events.includes(eventClass)) && /[KE]/.test(events);
}

// ---- read only --------------------------------------------------------------------------------------------------
//
// The value of the cluster setting `readOnly`: why clients may not write, and the token of the one program that may
// (docs/decisions/0057-read-only-cluster.md). Both are in one setting, so that they change together.
//
//   REASON    or    REASON [writer TOKEN]

export interface ReadOnlySetting {
  /** Clients get it with each refusal, and `quorate status` shows it. */
  readonly reason: string;
  /** At most 15 digits; 0: nobody may write. */
  readonly writer: number;
}

export const READ_ONLY_REASON_LENGTH_MAX = 200;

const WRITER = / \[writer ([1-9]\d{0,14})\]$/;
/** The reason becomes a part of an error line of Redis' protocol. */
const CONTROL_CHARACTER = /\p{Cc}/u;
const NO = /^(off|no|false|0)$/i;
const YES = /^(on|yes|true|1)$/i;

export function readOnlyText({ reason, writer }: ReadOnlySetting): string {
  return writer === 0 ? reason : `${reason} [writer ${writer}]`;
}

/** Null if the text says that the cluster is writable. */
export function parseReadOnly(text: string): ReadOnlySetting | null {
  if (NO.test(text)) return null;
  const reason = YES.test(text) ? 'an administrator has switched writes off' : text.replace(WRITER, '');
  return { reason, writer: Number(WRITER.exec(text)?.[1] ?? 0) };
}

/** Returns the value as it is stored; null if it is not accepted. */
export function readReadOnly(text: string): string | null {
  const setting = parseReadOnly(text);
  if (setting === null) return 'off';
  const { reason } = setting;
  const isValid =
    reason.trim() !== '' && reason.length <= READ_ONLY_REASON_LENGTH_MAX && !CONTROL_CHARACTER.test(reason);
  return isValid ? readOnlyText(setting) : null;
}

export const METRICS_PREFIXES_MAX = 64;

/** Whether metrics can report this prefix: at most 58 printable ASCII characters, ending at the first colon. */
export function isMetricsPrefix(prefix: string): boolean {
  return /^[!-~]{2,58}$/.test(prefix) && prefix.indexOf(':') === prefix.length - 1;
}

/** Parses the setting `metrics.prefixes`. Returns null if the value is invalid. */
export function parseMetricsPrefixes(text: string): string[] | null {
  const prefixes = text.split(',');
  return prefixes.length <= METRICS_PREFIXES_MAX && prefixes.every(isMetricsPrefix) ? prefixes : null;
}
