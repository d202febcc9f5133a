/** A DNS server on loopback, whose answers a test can change, hold back or drop. */
import { createSocket } from 'node:dgram';
import { once } from 'node:events';

const HEADER_BYTES = 12;
const TYPES = { ipv4: 1, ipv6: 28 } as const;
const RESPONSE_CODES = { found: 0, failed: 2, missing: 3, unsupported: 4, refused: 5 } as const;

/** An IPv6 address must be written with all eight groups. `silent` drops the query. */
type Family = string | 'silent';
export type DnsRecord =
  | { readonly ipv4?: Family; readonly ipv6?: Family }
  | 'silent'
  | 'failed'
  | 'unsupported'
  | 'refused';

export class DnsServer {
  /** Names that aren't here don't exist. */
  readonly records = new Map<string, DnsRecord>();
  /** The names of all queries for IPv4 addresses. */
  readonly asked: string[] = [];
  /** While this isn't null, it collects the functions that send the answers. */
  held: (() => void)[] | null = null;
  dropsIpv6 = false;
  droppedCount = 0;
  private readonly socket = createSocket('udp4');

  static async start(): Promise<DnsServer> {
    const server = new DnsServer();
    const { socket } = server;
    socket.on('message', (query, from) => {
      const response = server.respond(query);
      if (response === null) return void server.droppedCount++;
      const send = (): void => socket.send(response, from.port, from.address);
      if (server.held === null) send();
      else server.held.push(send);
    });
    await once(socket.bind(0, '127.0.0.1'), 'listening');
    return server;
  }

  get address(): string {
    return `127.0.0.1:${this.socket.address().port}`;
  }

  /** The command prefix that makes a Node.js process use this server. */
  get wrap(): string[] {
    const preload = new URL('use-dns-server.mjs', import.meta.url).href;
    return ['env', `TEST_DNS_SERVER=${this.address}`, `NODE_OPTIONS=--import ${preload}`];
  }

  close(): void {
    this.socket.close();
  }

  private respond(query: Buffer): Buffer | null {
    const labels: string[] = [];
    let at = HEADER_BYTES;
    for (let length = query.readUInt8(at++); length > 0; length = query.readUInt8(at++))
      labels.push(query.toString('latin1', at, (at += length)));
    const name = labels.join('.').toLowerCase();
    const type = query.readUInt16BE(at);
    if (type === TYPES.ipv4) this.asked.push(name);
    const record = this.records.get(name);
    const address = typeof record === 'object' ? record[type === TYPES.ipv4 ? 'ipv4' : 'ipv6'] : undefined;
    if (record === 'silent' || address === 'silent' || (this.dropsIpv6 && type === TYPES.ipv6)) return null;

    const question = query.subarray(HEADER_BYTES, at + 4);
    const header = Buffer.alloc(HEADER_BYTES);
    query.copy(header, 0, 0, 2);
    const code = RESPONSE_CODES[typeof record === 'object' ? 'found' : (record ?? 'missing')];
    header.writeUInt16BE(0x8180 | code, 2);
    header.writeUInt16BE(1, 4);
    if (address === undefined) return Buffer.concat([header, question]);
    header.writeUInt16BE(1, 6);
    const data =
      type === TYPES.ipv4
        ? Buffer.from(address.split('.').map(Number))
        : Buffer.from(
            address.replaceAll(/\w+:?/g, (group) => group.replace(':', '').padStart(4, '0')),
            'hex',
          );
    // An answer repeats the question, followed by the time to live and the data's length.
    return Buffer.concat([header, question, question, Buffer.of(0, 0, 0, 30, 0, data.length), data]);
  }
}
