/** Minimal Redis clients for the scale-out benchmark, which work over real and simulated sockets. */
import { encodeUtf8, slotOfKey } from '../../../src/foundation/base/index.js';
import { parseReply, slotOwners, type RespValue } from '../load/resp-values.js';

export interface Stream {
  write(bytes: Uint8Array): unknown;
  destroy(): unknown;
}

export type Dial = (address: string, onData: (bytes: Uint8Array) => void, onClose: () => void) => Stream;

/** One connection. Calls can overlap, and reject with the text of an error reply. Pub/Sub messages are dropped. */
export class PlainClient {
  private readonly stream: Stream;
  private readonly waiting: { resolve(reply: RespValue): void; reject(error: Error): void }[] = [];
  private unparsed = '';
  private isClosed = false;

  constructor(
    dial: Dial,
    private readonly address: string,
  ) {
    this.stream = dial(
      address,
      (bytes) => this.onData(bytes),
      () => this.close(),
    );
  }

  call(...words: string[]): Promise<RespValue> {
    if (this.isClosed) return Promise.reject(new Error(`the connection to ${this.address} is closed`));
    const request = `*${words.length}\r\n${words.map((word) => `$${word.length}\r\n${word}\r\n`).join('')}`;
    this.stream.write(Buffer.from(request));
    return new Promise((resolve, reject) => this.waiting.push({ resolve, reject }));
  }

  close(): void {
    this.isClosed = true;
    this.stream.destroy();
    for (const call of this.waiting.splice(0))
      call.reject(new Error(`${this.address} closed the connection`));
  }

  private onData(bytes: Uint8Array): void {
    this.unparsed += Buffer.from(bytes).toString('latin1');
    for (;;) {
      const isError = this.unparsed.startsWith('-');
      const reply = parseReply(isError ? `+${this.unparsed.slice(1)}` : this.unparsed);
      if (reply === null) return;
      const { value, end } = reply;
      this.unparsed = this.unparsed.slice(end);
      if (isError) this.waiting.shift()?.reject(new Error(String(value)));
      else this.waiting.shift()?.resolve(value);
    }
  }
}

/** Has one connection to each node, as ioredis' cluster client does, and follows `MOVED`. */
export class ClusterClient {
  private readonly clients = new Map<string, PlainClient>();
  private map: ReturnType<typeof slotOwners> = { addresses: [], ownerOf: new Uint16Array(0) };

  constructor(private readonly dial: Dial) {}

  async fetchMap(address: string): Promise<void> {
    this.map = slotOwners(await this.clientOf(address).call('CLUSTER', 'SLOTS'));
  }

  async call(command: string, key: string, ...words: string[]): Promise<RespValue> {
    const { addresses, ownerOf } = this.map;
    const address = addresses[ownerOf[slotOfKey(encodeUtf8(key))] as number] as string;
    try {
      return await this.clientOf(address).call(command, key, ...words);
    } catch (error) {
      const [, owner] = /^MOVED \d+ (\S+)/.exec((error as Error).message) ?? [];
      if (owner === undefined) throw error;
      await this.fetchMap(owner);
      return this.clientOf(owner).call(command, key, ...words);
    }
  }

  close(): void {
    for (const client of this.clients.values()) client.close();
  }

  private clientOf(address: string): PlainClient {
    let client = this.clients.get(address);
    if (client === undefined) this.clients.set(address, (client = new PlainClient(this.dial, address)));
    return client;
  }
}
