/** The syntax of listener settings: addresses, TLS overrides, and RESP listeners. */
import * as z from 'zod';
import { hasValidPort, HOST_PORT } from '../base/index.js';

// ---- address schema -------------------------------------------------------------------------------------------------
//
// An address is HOST:PORT, where port 0 means any free port.

export const addressSchema = z
  .string()
  .regex(HOST_PORT, 'expected HOST:PORT, for example 127.0.0.1:7600')
  .refine(hasValidPort, 'expected a port from 0 to 65535');

// ---- TLS override ---------------------------------------------------------------------------------------------------
//
// How one listener overrides the `tls.*` settings: `MODE[,clientAuth=WORD][,cert=FILE,key=FILE][,ca=FILE]`, or any part
// of that, such as `off` or `clientAuth=require`.

/** `optional` accepts connections with and without TLS on the same port, for migrating from one to the other. */
export const TLS_MODES = ['off', 'optional', 'required'] as const;
export type TlsMode = (typeof TLS_MODES)[number];

/**
 * Whether clients must present a certificate. With `request`, it is optional. A certificate that is presented must
 * always be valid.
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

/** The names that can appear before `=`. */
export const TLS_OVERRIDE_NAMES: ReadonlySet<string> = new Set(['clientAuth', 'cert', 'key', 'ca']);

/** Returns the problem as a string if the text is invalid. An empty text overrides nothing. */
export function readTlsOverride(text: string): TlsOverride | string {
  const fields = new Map<string, string>();
  for (const part of text.split(',').filter((each) => each !== '')) {
    const equals = part.indexOf('=');
    const name = equals < 0 ? 'mode' : part.slice(0, equals);
    const value = part.slice(equals + 1);
    const isKnown = name === 'mode' || TLS_OVERRIDE_NAMES.has(name);
    if (!isKnown || value === '' || fields.has(name)) return `expected ${TLS_OVERRIDE_FORM}, not "${part}"`;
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

// ---- RESP listeners -------------------------------------------------------------------------------------------------
//
// Parses a space-separated list of RESP listeners:
// `HOST:PORT[,routing=forward|moved|sentinel][,advertise=HOST:PORT][,tls=…][,auth=off]`. In quorate.yaml, the
// value can also be a list of such strings, or of objects with `address` and the same options.

/**
 * How a listener gets a client to its data. `forward` sends each command to its shard's leader, and so acts as a
 * standalone Redis. `moved` redirects the client, as Redis Cluster does. `sentinel` serves no data, and names a
 * `forward` listener, as Redis Sentinel does.
 */
export const RESP_ROUTINGS = ['forward', 'moved', 'sentinel'] as const;
export type RespRouting = (typeof RESP_ROUTINGS)[number];

export interface RespListener {
  /** HOST:PORT to listen on. */
  readonly address: string;
  readonly routing: RespRouting;
  /**
   * The HOST:PORT that clients and other nodes use to reach this listener. If empty, it is derived from `address` and
   * `advertiseHost`.
   */
  readonly advertise: string;
  /** This listener's override of the `tls.*` settings, such as `off`. */
  readonly tls?: string;
  /** Lets clients use a `sentinel` listener without logging in. */
  readonly auth?: 'off';
}

export const RESP_LISTENERS_MAX = 16;

const FORM =
  'HOST:PORT[,routing=forward|moved|sentinel][,advertise=HOST:PORT][,tls=off|optional|required][,auth=off]';
const OPTIONS = new Set(['routing', 'advertise', 'tls', 'auth']);

export type ListenersResult =
  | { readonly ok: true; readonly listeners: readonly RespListener[] }
  | { readonly ok: false; readonly problem: string };

/** `value` is a string, a list of strings or objects, or a list of listeners that was already parsed. */
export function readRespListeners(value: unknown): ListenersResult {
  const items: readonly unknown[] =
    typeof value === 'string' ? splitWords(value) : Array.isArray(value) ? value : [value];
  if (items.length === 0) return { ok: false, problem: `expected ${FORM}` };
  if (items.length > RESP_LISTENERS_MAX) {
    return { ok: false, problem: `expected at most ${RESP_LISTENERS_MAX} listeners` };
  }
  const listeners: RespListener[] = [];
  for (const item of items) {
    const read = typeof item === 'string' ? fromText(item) : fromObject(item);
    if (typeof read === 'string') return { ok: false, problem: read };
    listeners.push(read);
  }
  return { ok: true, listeners };
}

export function splitWords(text: string): string[] {
  return text.split(/\s+/).filter((part) => part !== '');
}

/** Formats a listener in the syntax of the `--resp` flag. */
export function describeRespListener({ address, routing, advertise, tls, auth }: RespListener): string {
  const options = [address];
  if (routing !== 'forward') options.push(`routing=${routing}`);
  if (advertise !== '') options.push(`advertise=${advertise}`);
  if (tls !== undefined) options.push(tls.replace(/^(?=\w+(,|$))/, 'tls='));
  if (auth !== undefined) options.push(`auth=${auth}`);
  return options.join(',');
}

/** Returns a listener, or a problem as a string. */
function fromText(text: string): RespListener | string {
  const [address = '', ...options] = text.split(',');
  const fields: Record<string, string> = { address };
  const tls: string[] = [];
  for (const option of options) {
    const equals = option.indexOf('=');
    const name = option.slice(0, Math.max(0, equals));
    if (name === 'tls') tls.unshift(option.slice(equals + 1));
    else if (TLS_OVERRIDE_NAMES.has(name)) tls.push(option);
    else if (!OPTIONS.has(name)) {
      return `expected ${FORM}; unknown option "${option}"`;
    } else if (name in fields) return `expected ${name} only once in "${text}"`;
    else fields[name] = option.slice(equals + 1);
  }
  return fromObject(tls.length === 0 ? fields : { ...fields, tls: tls.join(',') });
}

function fromObject(value: unknown): RespListener | string {
  if (typeof value !== 'object' || value === null || Array.isArray(value)) return `expected ${FORM}`;
  const unknown = Object.keys(value).find((name) => name !== 'address' && !OPTIONS.has(name));
  if (unknown !== undefined) {
    return `unknown field "${unknown}"; expected address, routing, advertise, tls or auth`;
  }
  const fields = value as Record<string, unknown>;
  const { address, routing = 'forward', advertise = '', tls = '', auth } = fields;
  const parsed = addressSchema.safeParse(address);
  if (!parsed.success) return `expected ${FORM}; ${reasonOf(parsed.error)}`;
  if (!isRouting(routing))
    return `expected routing=forward, routing=moved or routing=sentinel, not ${JSON.stringify(routing)}`;
  if (auth !== undefined && auth !== 'off') return `expected auth=off, not ${JSON.stringify(auth)}`;
  if (auth === 'off' && routing !== 'sentinel')
    return 'auth=off needs routing=sentinel; access to data depends only on the users (quorate user --help)';
  const override = typeof tls === 'string' ? readTlsOverride(tls) : 'expected a string such as off';
  if (typeof override === 'string') return `tls: ${override}`;
  const listener = {
    address: parsed.data,
    routing,
    ...(typeof tls === 'string' && tls !== '' ? { tls } : {}),
    ...(auth === 'off' ? ({ auth } as const) : {}),
  };
  if (advertise !== '') {
    const advertised = addressSchema.safeParse(advertise);
    if (!advertised.success) return `advertise: ${reasonOf(advertised.error)}`;
    if (advertised.data.endsWith(':0')) return 'advertise: expected a port from 1 to 65535';
    return { ...listener, advertise: advertised.data };
  }
  return { ...listener, advertise: '' };
}

function isRouting(value: unknown): value is RespRouting {
  return RESP_ROUTINGS.some((routing) => routing === value);
}

function reasonOf(error: { readonly issues: readonly { readonly message: string }[] }): string {
  return error.issues[0]?.message ?? 'expected HOST:PORT';
}
