/** Clients that write new keys through every node, remember which writes were acknowledged, and later look for all of them. */
import { createHash } from 'node:crypto';

import { ReplyError, RespClient } from '../../chaos/clients/resp-client.js';

const CONNECTIONS_PER_NODE = 4;
const READ_BATCH = 200;
const VALUE_BYTES = [16, 100, 100, 1000, 5000, 20_000];

/** One `MSET`. Its keys are usually in different shards if it has several. */
interface Write {
  readonly keys: readonly string[];
  /** A write whose outcome was unknown must also last once it has been read. */
  mustExist: boolean;
}

export interface Audit {
  /** Writes that had been acknowledged or read, and lack a key. */
  readonly lost: number;
  /** Writes that have a wrong value, or only some of their keys. */
  readonly damaged: number;
}

/** The value doesn't compress, so that the log and the checkpoints span many blocks. */
function valueOf(key: string): string {
  const choice = createHash('sha256').update(key).digest().readUInt32LE();
  const outputLength = (VALUE_BYTES[choice % VALUE_BYTES.length] ?? 0) / 2;
  return createHash('shake128', { outputLength }).update(key).digest('hex');
}

export class Load {
  acknowledged = 0;
  private readonly writes: Write[] = [];

  constructor(private readonly addresses: readonly string[]) {}

  /** Writes until the nodes have closed all connections. */
  async run(): Promise<void> {
    const connections = this.addresses.flatMap((address) =>
      Array<string>(CONNECTIONS_PER_NODE).fill(address),
    );
    await Promise.all(connections.map(async (address) => this.write(await RespClient.connect(address))));
  }

  /** Reads every write so far. A write that is found to be lost is counted only once. */
  async audit(): Promise<Audit> {
    const clients = await Promise.all(this.addresses.map((address) => RespClient.connect(address)));
    const audit = { lost: 0, damaged: 0 };
    const check = async (write: Write, i: number): Promise<void> => {
      const values = await clients[i % clients.length]?.call('MGET', ...write.keys);
      if (!Array.isArray(values)) throw new Error(`MGET ${write.keys.join(' ')}: ${JSON.stringify(values)}`);
      const isWhole = write.keys.every((key, k) => values[k] === valueOf(key));
      if (write.mustExist && values.includes(null)) audit.lost++;
      if (!isWhole && values.some((value) => value !== null)) audit.damaged++;
      write.mustExist = isWhole;
    };
    try {
      for (let start = 0; start < this.writes.length; start += READ_BATCH)
        await Promise.all(this.writes.slice(start, start + READ_BATCH).map(check));
    } finally {
      for (const client of clients) client.close();
    }
    return audit;
  }

  private async write(client: RespClient): Promise<void> {
    for (;;) {
      const number = this.writes.length;
      const keys = number % 8 === 0 ? [`a:${number}`, `b:${number}`] : [`a:${number}`];
      const write = { keys, mustExist: false };
      this.writes.push(write);
      const reply = await client
        .call('MSET', ...keys.flatMap((key) => [key, valueOf(key)]))
        .catch(() => null);
      if (reply === null) return;
      if (reply instanceof ReplyError) continue;
      write.mustExist = true;
      this.acknowledged++;
    }
  }
}
