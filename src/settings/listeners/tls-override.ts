/**
 * What one listener does otherwise than the settings `tls.*` say: `MODE[,clientAuth=WORD][,cert=FILE,key=FILE][,ca=FILE]`, or
 * a part of that, such as `off` or `clientAuth=require`.
 */

/** `optional`: connections with and without TLS are accepted at the same port, for the change from one to the other. */
export const TLS_MODES = ['off', 'optional', 'required'] as const;
export type TlsMode = (typeof TLS_MODES)[number];

/**
 * Whether clients have to show a certificate. With `request` they may do without. One that is shown must be valid in any case.
 */
export const CLIENT_AUTHS = ['none', 'request', 'require'] as const;
export type ClientAuth = (typeof CLIENT_AUTHS)[number];

export interface TlsOverride {
  readonly mode?: TlsMode;
  readonly clientAuth?: ClientAuth;
  readonly cert?: string;
  readonly key?: string;
  readonly ca?: string;
}

export const TLS_OVERRIDE_FORM = `${TLS_MODES.join('|')}[,clientAuth=${CLIENT_AUTHS.join('|')}][,cert=FILE,key=FILE][,ca=FILE]`;

/** The names that may stand before a `=`. */
export const TLS_OVERRIDE_NAMES: ReadonlySet<string> = new Set(['clientAuth', 'cert', 'key', 'ca']);

/** Returns the problem as a string if the text is no override. An empty text changes nothing. */
export function readTlsOverride(text: string): TlsOverride | string {
  const fields = new Map<string, string>();
  for (const part of text.split(',').filter((each) => each !== '')) {
    const equals = part.indexOf('=');
    const name = equals < 0 ? 'mode' : part.slice(0, equals);
    const value = part.slice(equals + 1);
    const isKnown = name === 'mode' || TLS_OVERRIDE_NAMES.has(name);
    if (!isKnown || value === '' || fields.has(name)) return `expected ${TLS_OVERRIDE_FORM}; not "${part}"`;
    fields.set(name, value);
  }
  const mode = fields.get('mode');
  const clientAuth = fields.get('clientAuth');
  if (mode !== undefined && !isOneOf(TLS_MODES, mode)) {
    return `expected ${TLS_MODES.join(', ')}, not "${mode}"`;
  }
  if (clientAuth !== undefined && !isOneOf(CLIENT_AUTHS, clientAuth)) {
    return `clientAuth: expected ${CLIENT_AUTHS.join(', ')}, not "${clientAuth}"`;
  }
  if (fields.has('cert') !== fields.has('key')) return 'expected cert= and key= together';
  return Object.fromEntries(fields);
}

function isOneOf<T extends string>(words: readonly T[], word: string): word is T {
  return words.some((each) => each === word);
}
