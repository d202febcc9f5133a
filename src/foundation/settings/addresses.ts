/** Derives each listener's address and TLS options from a node's settings, and checks them. */
import { readTlsOverride, type ClientAuth, type RespListener } from './listeners.js';
import type { NodeSettings } from './schema.js';

// ---- addresses ------------------------------------------------------------------------------------------------------
//
// Derives the listening addresses from the gRPC address, and checks them. Port 0 (any free port, for tests) stays 0.

/** A node's listeners. Addresses that aren't given are derived from the gRPC address. */
export const LISTENERS = ['grpc', 'peer', 'resp', 'http'] as const;
export type ListenerName = (typeof LISTENERS)[number];

/** With gRPC at 7600, peers are at 7650, RESP is at 7379 and HTTP at 7700. */
const OFFSET_FROM_GRPC: Readonly<Record<Exclude<ListenerName, 'grpc'>, number>> = {
  peer: 50,
  resp: -221,
  http: 100,
};

export interface HostPort {
  /** Without the brackets of an IPv6 address. */
  readonly host: string;
  readonly port: number;
}

/** Splits a HOST:PORT that the schema accepted. */
export function splitAddress(address: string): HostPort {
  const colon = address.lastIndexOf(':');
  const host = address.slice(0, colon);
  return { host: host.startsWith('[') ? host.slice(1, -1) : host, port: Number(address.slice(colon + 1)) };
}

export function joinAddress(host: string, port: number): string {
  return host.includes(':') ? `[${host}]:${port}` : `${host}:${port}`;
}

/** Derives a listener's address from the gRPC address. Returns null if the port would be out of range. */
export function deriveAddress(grpc: string, listener: Exclude<ListenerName, 'grpc'>): string | null {
  const { host, port } = splitAddress(grpc);
  if (port === 0) return joinAddress(host, 0);
  const derived = port + OFFSET_FROM_GRPC[listener];
  return derived >= 1 && derived <= 65535 ? joinAddress(host, derived) : null;
}

export function isLoopback(host: string): boolean {
  return host === 'localhost' || host === '::1' || /^127(\.\d{1,3}){3}$/.test(host);
}

/** Whether only servers on this machine can reach the node. A node that advertises another host is behind a proxy. */
export function isLocalNode({ grpc, peer, advertiseHost }: NodeSettings): boolean {
  const addresses = [grpc, peer, ...(advertiseHost === '' ? [] : [`${advertiseHost}:0`])];
  return addresses.every((address) => isLoopback(splitAddress(address).host));
}

/**
 * Whether the process runs in a container, and listens on these addresses only for that container. Published ports then
 * lead nowhere, although the health check passes. The image sets the variable `container`, as Podman and systemd do.
 */
export function isHiddenInContainer(
  addresses: readonly string[],
  environment: Readonly<Record<string, string | undefined>>,
): boolean {
  return (
    Boolean(environment['container']) && addresses.every((address) => isLoopback(splitAddress(address).host))
  );
}

/** Whether the host means "all interfaces", which a node can listen on but other nodes can't connect to. */
export function isUnspecified(host: string): boolean {
  return /^0+(\.0+){0,3}$/.test(host) || /^[0:]*:[0:]*(\.?0)*$/.test(host);
}

/** Returns any problems with the listening and advertised addresses, one line each. */
export function checkAddresses(settings: NodeSettings): string[] {
  const problems: string[] = [];
  const advertised = settings.advertiseHost.replace(/^\[(.*)\]$/, '$1');
  if (isUnspecified(advertised) && advertised !== '') {
    problems.push(
      `advertiseHost: expected a host that other machines can reach, got "${settings.advertiseHost}"`,
    );
  }
  if (/[\s/]|:\d+$/.test(settings.advertiseHost) && !settings.advertiseHost.includes('::')) {
    problems.push(`advertiseHost: expected a host without a port, got "${settings.advertiseHost}"`);
  }
  const owners = new Map<string, string>();
  for (const { name: listener, address, advertise, tls } of listeningAddresses(settings)) {
    const { host, port } = splitAddress(address);
    const other = owners.get(address);
    if (other !== undefined && port !== 0) {
      problems.push(
        `${listener}: ${address} is already used by ${other}; each listener needs its own address`,
      );
    }
    owners.set(address, listener);
    if (advertise !== '' && isUnspecified(splitAddress(advertise).host)) {
      problems.push(
        `${listener}: expected a host in advertise= that other machines can reach, got ${advertise}`,
      );
    }
    if (!isLoopback(host) && !settings.insecure && !isEncrypted(tls)) {
      problems.push(
        `${listener}: ${address} is reachable from other machines but doesn't require TLS; configure a certificate ` +
          '(tls.cert), listen on 127.0.0.1, or accept the risk with --insecure',
      );
    }
    if (isUnspecified(host) && advertised === '' && advertise === '') {
      problems.push(
        `${listener}: other nodes can't connect to ${address}; specify this node's host with --advertise-host HOST`,
      );
    }
  }
  return problems;
}

/** The listeners that other machines can reach. */
export function exposedListeners(
  settings: NodeSettings,
): { name: ListenerName; address: string; isEncrypted: boolean }[] {
  return listeningAddresses(settings)
    .filter(({ address }) => !isLoopback(splitAddress(address).host))
    .map(({ name, address, tls }) => ({ name, address, isEncrypted: isEncrypted(tls) }));
}

interface ListeningAddress {
  readonly name: ListenerName;
  readonly address: string;
  /** The address that the listener advertises. If empty, it is derived from `advertiseHost`. */
  readonly advertise: string;
  readonly tls: ListenerTls | null;
}

function listeningAddresses(settings: NodeSettings): ListeningAddress[] {
  const { grpc, peer, resp, http } = settings;
  return [
    { name: 'grpc', address: grpc, advertise: '', tls: tlsOfListener(settings, 'grpc') },
    { name: 'peer', address: peer, advertise: '', tls: tlsOfListener(settings, 'peer') },
    ...resp.map((listener): ListeningAddress => ({
      name: 'resp',
      address: listener.address,
      advertise: listener.advertise,
      tls: tlsOfResp(settings, listener),
    })),
    { name: 'http', address: http, advertise: '', tls: tlsOfListener(settings, 'http') },
  ];
}

// ---- listener TLS ---------------------------------------------------------------------------------------------------
//
// Combines the `tls.*` settings with each listener's own overrides. This code is pure; adapters/tls reads the files.

export interface ListenerTls {
  /** Whether connections without TLS are accepted too. */
  readonly isOptional: boolean;
  readonly clientAuth: ClientAuth;
  readonly cert: string;
  readonly key: string;
  /** The CA certificates for verifying clients and other nodes. If empty, no certificate is requested. */
  readonly ca: string;
}

export type TlsListenerName = 'grpc' | 'peer' | 'http';

/** Returns null if the listener doesn't use TLS. */
export function tlsOfListener({ tls }: Pick<NodeSettings, 'tls'>, name: TlsListenerName): ListenerTls | null {
  const resolved = resolve(tls, tls[name]);
  // Connections between nodes always use mutual TLS.
  return resolved !== null && name === 'peer' ? { ...resolved, clientAuth: 'require' } : resolved;
}

export function tlsOfResp({ tls }: Pick<NodeSettings, 'tls'>, listener: RespListener): ListenerTls | null {
  return resolve(tls, listener.tls ?? '');
}

function resolve(tls: NodeSettings['tls'], text: string): ListenerTls | null {
  const override = readTlsOverride(text);
  if (typeof override === 'string') return null; // unreachable, because the schema rejects invalid text
  const { mode, clientAuth, cert, key, ca } = { ...tls, ...override };
  return mode === 'off' || cert === ''
    ? null
    : { isOptional: mode === 'optional', clientAuth, cert, key, ca };
}

/** Whether the listener requires TLS. */
export function isEncrypted(tls: ListenerTls | null): boolean {
  return tls !== null && !tls.isOptional;
}

/** Returns the problems, one line each. */
export function checkTls(settings: NodeSettings): string[] {
  const { tls } = settings;
  const problems: string[] = [];
  if ((tls.cert === '') !== (tls.key === '')) {
    problems.push("tls: expected both tls.cert and tls.key, this node's certificate and its private key");
  }
  for (const name of ['cert', 'key', 'ca'] as const) {
    // Don't quote the value, because settings are logged and a private key must not be.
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
        problems.push(`${name}: TLS needs a certificate; set tls.cert and tls.key`);
    } else if (own.clientAuth !== 'none' && own.ca === '') {
      const why = name === 'peer' ? 'it uses mutual TLS between nodes' : 'it verifies client certificates';
      problems.push(`${name}: ${why}, so it needs the CA's certificate; set tls.ca`);
    }
  }
  return problems;
}
