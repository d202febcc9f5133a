/** Parses and formats `HOST:PORT`. An IPv6 host is in brackets. */
import type { AddressInfo } from 'node:net';
import { QuorateError } from '../../foundation/base/index.js';

export interface HostPort {
  readonly host: string;
  readonly port: number;
}

/** Throws `INVALID_ARGUMENT` for anything other than HOST:PORT. */
export function parseAddress(address: string): HostPort {
  const match = /^(?:\[([^\]]+)\]|([^:[\]\s]+)):(\d{1,5})$/.exec(address);
  const host = match?.[1] ?? match?.[2];
  const port = Number(match?.[3]);
  if (host === undefined || port > 65_535) {
    throw new QuorateError('INVALID_ARGUMENT', `'${address}' isn't a valid address: expected HOST:PORT`, {
      address,
    });
  }
  return { host, port };
}

/** The address that a server listens on: the requested host and the port that was actually bound. */
export function boundAddress(asked: HostPort, info: AddressInfo | string | null): string {
  const port = info !== null && typeof info === 'object' ? info.port : asked.port;
  return formatAddress(asked.host, port);
}

export function formatAddress(host: string | undefined, port: number | undefined): string {
  const name = host ?? '?';
  return `${name.includes(':') ? `[${name}]` : name}:${port ?? 0}`;
}
