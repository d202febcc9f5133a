/**
 * Runs a YCSB workload in its own process. Each client has one operation in flight. With the slot map, a client
 * connects to every node and sends each request to the leader for its first key. A missing key aborts the run, because
 * misses are cheaper than hits and would inflate the result.
 */
import type { Socket } from 'node:net';

import { slotOfKey } from '../../../src/foundation/base/index.js';
import { memcachedDialect, respDialect, type Request } from './dialects.js';
import { Meter, readConfig, type Timing } from './meter.js';
import { openSocket } from './open-socket.js';
import { keyName } from './random.js';
import { fetchSlotMap, type Detours } from './slot-map.js';
import { OperationSource, type WorkloadName } from './ycsb.js';

export interface YcsbLoadConfig extends Timing {
  readonly address: string;
  /** `cluster` is RESP with a slot map, which is fetched from `address`. */
  readonly protocol: 'resp' | 'cluster' | 'memcached';
  readonly detours?: Detours;
  readonly workload: WorkloadName;
  readonly clients: number;
  readonly keys: number;
  readonly valueBytes: number;
}

const config = readConfig<YcsbLoadConfig>();
const meter = new Meter(config);
const dialect = (config.protocol === 'memcached' ? memcachedDialect : respDialect)(config.valueBytes);
const source = new OperationSource(config.workload, config.keys);
const map = config.protocol === 'cluster' ? await fetchSlotMap(config.address, '', config.detours) : null;

class Connection {
  readonly socket: Socket;
  private missingBytes = 0;
  private reply: (error: string | null) => void = () => undefined;

  constructor(address: string) {
    this.socket = openSocket(address, '');
    this.socket.on('data', (chunk: Buffer) => this.onData(chunk));
    this.socket.on('error', (error) => fail(error.message));
    this.socket.on('end', () => fail(`${address} closed the connection`));
  }

  /** Resolves with the server's error, or null. */
  send({ text, replyBytes }: Request): Promise<string | null> {
    this.missingBytes = replyBytes;
    this.socket.write(text, 'latin1');
    return new Promise((resolve) => (this.reply = resolve));
  }

  private onData(chunk: Buffer): void {
    this.missingBytes -= chunk.length;
    if (this.missingBytes === 0) return this.reply(null);
    const problem = dialect.problemIn(chunk);
    if (problem === null && this.missingBytes > 0) return;
    if (problem !== null && /^-[A-Z]/.test(problem)) this.reply(problem.trim());
    else fail(`a key is missing, or has another value: ${JSON.stringify(problem)}`);
  }
}

await Promise.all([meter.run(), ...Array.from({ length: config.clients }, runClient)]);
meter.print();

async function runClient(): Promise<void> {
  const connections = (map?.addresses ?? [config.address]).map((address) => new Connection(address));
  while (meter.isRunning) {
    const { kind, key, count } = source.next();
    const connection = connections[map?.ownerOf[slotOfKey(Buffer.from(keyName(key)))] ?? 0] as Connection;
    const reads = kind !== 'update' && kind !== 'insert';
    const startedMs = performance.now();
    let error = await connection.send(reads ? dialect.read(key, count) : dialect.write(key));
    if (kind === 'readModifyWrite') error ??= await connection.send(dialect.write(key));
    if (kind === 'insert' && error === null) source.onInserted(key);
    meter.onReply(performance.now() - startedMs, error, reads);
  }
  for (const { socket } of connections) socket.destroy();
}

function fail(why: string): void {
  process.stderr.write(`${why}\n`);
  process.exit(1);
}
