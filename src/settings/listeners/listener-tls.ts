/**
 * Puts together what each listener does about TLS: the settings `tls.*`, and behind them what the listener has of its own. Pure:
 * adapters/tls reads the files.
 */
import type { NodeSettings } from '../schema.js';
import type { RespListener } from './resp-listeners.js';
import { readTlsOverride, type ClientAuth } from './tls-override.js';

export interface ListenerTls {
  /** Connections without TLS are accepted, too. */
  readonly isOptional: boolean;
  readonly clientAuth: ClientAuth;
  readonly cert: string;
  readonly key: string;
  /** Certificates of the CAs that issue those of clients, and of other nodes; empty: none is asked for. */
  readonly ca: string;
}

export type TlsListenerName = 'grpc' | 'peer' | 'http';

/** Null: the listener does without TLS. */
export function tlsOfListener({ tls }: Pick<NodeSettings, 'tls'>, name: TlsListenerName): ListenerTls | null {
  const resolved = resolve(tls, tls[name]);
  // Links between nodes always check both sides.
  return resolved !== null && name === 'peer' ? { ...resolved, clientAuth: 'require' } : resolved;
}

export function tlsOfResp({ tls }: Pick<NodeSettings, 'tls'>, listener: RespListener): ListenerTls | null {
  return resolve(tls, listener.tls ?? '');
}

function resolve(tls: NodeSettings['tls'], text: string): ListenerTls | null {
  const override = readTlsOverride(text);
  if (typeof override === 'string') return null; // the schema accepts no such text
  const { mode, clientAuth, cert, key, ca } = { ...tls, ...override };
  return mode === 'off' || cert === ''
    ? null
    : { isOptional: mode === 'optional', clientAuth, cert, key, ca };
}

/** Whether the listener takes no connection without TLS. */
export function isEncrypted(tls: ListenerTls | null): boolean {
  return tls !== null && !tls.isOptional;
}

/** Returns the problems, one line each. */
export function checkTls(settings: NodeSettings): string[] {
  const { tls } = settings;
  const problems: string[] = [];
  if ((tls.cert === '') !== (tls.key === '')) {
    problems.push('tls: expected both tls.cert and tls.key, the certificate of this node and its key');
  }
  for (const name of ['cert', 'key', 'ca'] as const) {
    // The text itself is left out: settings are logged, and a key must not be.
    if (tls[name].includes('-----BEGIN'))
      problems.push(`tls.${name}: expected the path of a file, not its content`);
  }
  const listeners = [
    ...(['grpc', 'peer', 'http'] as const).map((name) => ({
      name,
      text: tls[name],
      own: tlsOfListener(settings, name),
    })),
    ...settings.resp.map((listener) => ({
      name: 'resp',
      text: listener.tls ?? '',
      own: tlsOfResp(settings, listener),
    })),
  ];
  for (const { name, text, own } of listeners) {
    if (own === null) {
      if (text !== '' && text !== 'off')
        problems.push(`${name}: TLS needs a certificate; give tls.cert and tls.key`);
    } else if (own.clientAuth !== 'none' && own.ca === '') {
      const why =
        name === 'peer' ? 'links between nodes check both sides' : 'it checks certificates of clients';
      problems.push(`${name}: ${why}, and needs the certificate of their CA; give tls.ca`);
    }
  }
  return problems;
}
