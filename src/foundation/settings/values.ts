/**
 * Converts the text of a flag or environment variable to a setting's value. Also converts between flat dotted names and
 * the nested object that the schema validates.
 */
import { parseByteSize, parseCount, parseDurationMs, parseRatio } from '../base/units/index.js';
import { isSettingName, SETTING_NAMES, SETTINGS, type SettingName } from './names.js';
import { splitWords } from './listeners.js';
import { splitDeclaredRules } from './rules/index.js';

export type Parsed =
  | { readonly ok: true; readonly value: unknown }
  | { readonly ok: false; readonly expected: string };

interface Unit {
  readonly parse: (text: string) => number | null;
  readonly expected: string;
}

/** The parsers for numbers with units, keyed by the name of a flag's argument in `--help`. */
const UNITS: Readonly<Record<string, Unit>> = {
  BYTES: { parse: parseByteSize, expected: 'a whole number of bytes, or a size such as 64MiB' },
  MS: {
    parse: parseDurationMs,
    expected: 'a whole number of milliseconds, or a duration such as 300ms or 5s',
  },
  RATIO: { parse: parseRatio, expected: 'a number such as 0.05, or a percentage such as 5%' },
};

/** What a setting counts, which may follow its number. */
const NOUNS: Partial<Record<SettingName, string>> = {
  replicas: 'replicas',
  'memory.maxItems': 'keys',
  'limits.connectionsMax': 'connections',
  'limits.grpcConnectionsMax': 'connections',
};

/** Parses the text of a flag, an environment variable, or a string in quorate.yaml. */
export function parseSettingText(name: SettingName, text: string): Parsed {
  switch (SETTINGS[name].kind) {
    case 'text':
      return { ok: true, value: text };
    case 'list':
      return { ok: true, value: splitList(text) };
    case 'repeated':
      return { ok: true, value: splitRepeated(name, text) };
    case 'boolean':
      if (/^(true|false)$/i.test(text)) return { ok: true, value: text.toLowerCase() === 'true' };
      return { ok: false, expected: 'true or false' };
    case 'integer':
    case 'number': {
      const { parse, expected } = unitOf(name);
      const value = parse(text);
      return value === null ? { ok: false, expected } : { ok: true, value };
    }
  }
}

function unitOf(name: SettingName): Unit {
  const { argument, kind } = SETTINGS[name];
  return (
    UNITS[argument] ??
    (kind === 'integer'
      ? { parse: (text) => parseCount(text, NOUNS[name]), expected: 'a whole number' }
      : { parse: (text) => (/^\d+(\.\d+)?$/.test(text) ? Number(text) : null), expected: 'a number' })
  );
}

function splitRepeated(name: SettingName, text: string): string[] {
  return name === 'rule' ? splitDeclaredRules(text) : splitWords(text);
}

export function splitList(text: string): string[] {
  return text
    .split(',')
    .map((item) => item.trim())
    .filter((item) => item !== '');
}

export type FlatSettings = ReadonlyMap<SettingName, unknown>;

/** Whether the name is that of a group of settings, such as `eviction`. */
export function isSection(name: string): boolean {
  return SETTING_NAMES.some((setting) => setting.startsWith(`${name}.`));
}

/**
 * Converts a settings file's tree to dotted names. Names that aren't settings are returned separately. A section or a
 * list whose lines are all commented out is null, and counts as absent.
 */
export function flattenSettings(tree: unknown): { known: Map<SettingName, unknown>; unknown: string[] } {
  const known = new Map<SettingName, unknown>();
  const unknown: string[] = [];
  const visit = (value: unknown, path: string): void => {
    if (isSettingName(path)) {
      const { kind } = SETTINGS[path];
      if (kind !== 'list' && kind !== 'repeated') known.set(path, value);
      else if (typeof value === 'string')
        known.set(path, kind === 'list' ? splitList(value) : splitRepeated(path, value));
      else if (value !== null) known.set(path, value);
    } else if (typeof value === 'object' && value !== null && !Array.isArray(value)) {
      for (const [key, inner] of Object.entries(value)) visit(inner, path === '' ? key : `${path}.${key}`);
    } else if (value !== null || !isSection(path)) {
      unknown.push(path);
    }
  };
  visit(tree ?? {}, '');
  return { known, unknown };
}

/** Returns the nested object for the schema. */
export function nestSettings(flat: FlatSettings): Record<string, unknown> {
  const tree: Record<string, unknown> = {};
  for (const [name, value] of flat) {
    const dot = name.indexOf('.');
    if (dot < 0) {
      tree[name] = value;
      continue;
    }
    const section = name.slice(0, dot);
    const inner = (tree[section] ??= {}) as Record<string, unknown>;
    inner[name.slice(dot + 1)] = value;
  }
  return tree;
}

/** Returns the value of one setting in a validated tree. */
export function settingOf(tree: Readonly<Record<string, unknown>>, name: SettingName): unknown {
  let value: unknown = tree;
  for (const part of name.split('.')) value = (value as Record<string, unknown>)[part];
  return value;
}

/** Settings that name files in the options `cert=`, `key=` and `ca=`. */
const WITH_TLS_OPTIONS: readonly SettingName[] = ['resp', 'tls.grpc', 'tls.http', 'tls.peer'];
const TLS_FILE = /(?<=(?:^|,)(?:cert|key|ca)=)[^,]+/g;

/**
 * Makes the paths in a setting absolute, so that a node finds its files no matter which directory it is restarted from.
 * `value` hasn't been validated yet, so anything that isn't a path is returned unchanged.
 */
export function withAbsolutePaths(
  name: SettingName,
  value: unknown,
  resolve: (path: string) => string,
): unknown {
  const { argument } = SETTINGS[name];
  if (argument === 'FILE' || argument === 'DIR')
    return typeof value === 'string' && value !== '' ? resolve(value) : value;
  if (!WITH_TLS_OPTIONS.includes(name)) return value;
  const visit = (part: unknown): unknown => {
    if (typeof part === 'string') return part.replace(TLS_FILE, (path) => resolve(path));
    if (Array.isArray(part)) return part.map(visit);
    return typeof part === 'object' && part !== null && 'tls' in part
      ? { ...part, tls: visit(part.tls) }
      : part;
  };
  return visit(name === 'resp' && typeof value === 'string' ? splitWords(value) : value);
}
