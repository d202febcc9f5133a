/** Opens a load generator's connection, with or without TLS. */
import { readFileSync } from 'node:fs';
import net from 'node:net';
import tls from 'node:tls';

/** `caFile` is the CA that signed the server's certificate, or empty to connect without TLS. */
export function openSocket(address: string, caFile: string): net.Socket {
  const colon = address.lastIndexOf(':');
  const to = { host: address.slice(0, colon), port: Number(address.slice(colon + 1)) };
  if (caFile === '') return net.connect({ ...to, noDelay: true });
  return tls.connect({ ...to, ca: readFileSync(caFile) }).setNoDelay();
}
