/** Parsers for the cluster settings whose values have their own syntax. */
import * as z from 'zod';
import { ZONE_LABEL } from '../base/index.js';
import type { Network } from '../ports/index.js';
import { isLabels } from './schema.js';

// ---- access settings ------------------------------------------------------------------------------------------------
//
// Parses the listeners' allow lists and the audit trail's rules.

/** Selects the data commands that the audit trail records. */
export interface AuditRule {
  /** Empty matches all keys. */
  readonly prefix: string;
  /** Empty matches all users. */
  readonly user: string;
  readonly oneIn: number;
}

/** Parses a comma-separated list of `ADDRESS[/BITS][@PORT]`. Returns null if the text is invalid. */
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

/**
 * Parses space-separated rules of the form `prefix=P,user=U,oneIn=N`, where each part is optional. Returns null if the
 * text is invalid.
 */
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

// ---- keyspace events ------------------------------------------------------------------------------------------------
//
// The value of `notify-keyspace-events`, in Redis' syntax. `KESTIV` select the channels, each other letter selects a
// class of events, and `A` selects all classes except `m`, `n`, `o` and `c`.

const CLASSES = 'g$lshzxetd';
/** Redis 8.8's class for arrays. It is accepted but dropped. */
const NEWER = 'a';
const KNOWN = new Set(`A${CLASSES}KEmnocSTIV${NEWER}`);

/** Returns the letters in the order that Redis uses, or null if any letter is unknown. */
export function readKeyspaceEvents(text: string): string | null {
  const letters = new Set(text);
  for (const letter of letters) if (!KNOWN.has(letter)) return null;
  const hasAll = letters.has('A') || [...CLASSES].every((letter) => letters.has(letter));
  const keep = (some: string): string => [...some].filter((letter) => letters.has(letter)).join('');
  return hasAll ? `A${keep('nocKEmSTIV')}` : keep(`${CLASSES}nocKEmSTIV`);
}

/** Whether events of this class are enabled on at least one channel. */
export function wantsKeyspaceEvents(events: string, eventClass: string): boolean {
  return (
    ((events.includes('A') && CLASSES.includes(eventClass)) || events.includes(eventClass)) &&
    (eventClass === 'h' ? /[KESTIV]/ : /[KE]/).test(events)
  );
}

// ---- read-only ------------------------------------------------------------------------------------------------------
//
// The value of the `readOnly` cluster setting: the reason why clients can't write, and optionally a token. The token
// identifies the only program that may still write, such as a restore (docs/design/copies.md#read-only-clusters). The
// reason and the token share one setting, so that they change atomically.
//
//   REASON    or    REASON [writer TOKEN]

export interface ReadOnlySetting {
  /** Included in each rejected write's error, and shown by `quorate status`. */
  readonly reason: string;
  /** At most 15 digits. 0 means that nobody can write. */
  readonly writer: number;
}

export const READ_ONLY_REASON_LENGTH_MAX = 200;

const WRITER = / \[writer ([1-9]\d{0,14})\]$/;
/** The reason becomes part of a RESP error line, so it can't contain control characters. */
const CONTROL_CHARACTER = /\p{Cc}/u;
const NO = /^(off|no|false|0)$/i;
const YES = /^(on|yes|true|1)$/i;

/** The reason that a one-time import stores. If it is limited to some keys, it names them after this text. */
export function importReasonOf(source: string): string {
  return `the import of ${source} is not complete`;
}

/** Whether the writer is a one-time import that provides all of the cluster's keys. */
export function isWholeImport(setting: ReadOnlySetting | null): boolean {
  return (
    setting !== null && setting.writer !== 0 && /^the import of .* is not complete$/s.test(setting.reason)
  );
}

export function readOnlyText({ reason, writer }: ReadOnlySetting): string {
  return writer === 0 ? reason : `${reason} [writer ${writer}]`;
}

/** Returns null if the text means that the cluster is writable. */
export function parseReadOnly(text: string): ReadOnlySetting | null {
  if (NO.test(text)) return null;
  const reason = YES.test(text) ? 'an administrator has disabled writes' : text.replace(WRITER, '');
  return { reason, writer: Number(WRITER.exec(text)?.[1] ?? 0) };
}

/** Returns the value in its stored form, or null if it is invalid. */
export function readReadOnly(text: string): string | null {
  const setting = parseReadOnly(text);
  if (setting === null) return 'off';
  const { reason } = setting;
  const isValid =
    reason.trim() !== '' && reason.length <= READ_ONLY_REASON_LENGTH_MAX && !CONTROL_CHARACTER.test(reason);
  return isValid ? readOnlyText(setting) : null;
}

export const METRICS_PREFIXES_MAX = 64;

/**
 * Whether metrics can report this prefix. It must have 2 to 58 printable ASCII characters, and its only colon must be
 * the last character.
 */
export function isMetricsPrefix(prefix: string): boolean {
  return /^[!-~]{2,58}$/.test(prefix) && prefix.indexOf(':') === prefix.length - 1;
}

/** Parses the setting `metrics.prefixes`. Returns null if the value is invalid. */
export function parseMetricsPrefixes(text: string): string[] | null {
  const prefixes = text.split(',');
  return prefixes.length <= METRICS_PREFIXES_MAX && prefixes.every(isMetricsPrefix) ? prefixes : null;
}

// ---- zones ----------------------------------------------------------------------------------------------------------

/** Parses comma-separated values of the `zone` label, and sorts them. Returns null if the text is invalid. */
export function parseZones(text: string): string[] | null {
  const zones = text.split(',').map((zone) => zone.trim());
  return zones.every((zone) => isLabels([ZONE_LABEL + zone])) ? [...new Set(zones)].sort() : null;
}
