/**
 * Writes recognizable values (markers) of every type, spreads them over every kind of file, and searches files for them.
 * A `dead` marker is one that `removals` deletes in some way. A `live` marker stays.
 */
import { readdirSync, readFileSync } from 'node:fs';
import path from 'node:path';
import { Redis } from 'ioredis';

import { until, type ServerNode } from '../../chaos/processes/process-cluster.js';
import { lz4Compressor } from '../../src/adapters/disk/lz4.js';
import {
  decodeFrameOrFooter,
  isFooter,
  readSectionHead,
  SECTION_HEAD_BYTES,
} from '../../src/replication/codec/index.js';
import { runInProcess } from './processes/run-in-process.js';

export type Fate = 'dead' | 'live';

export const marker = (fate: Fate, name: string): string => `MARKER<${fate}:${name}>`;

/** The distinct markers in these bytes. */
export function markersIn(bytes: Uint8Array, fate?: Fate): string[] {
  const text = Buffer.from(bytes.buffer, bytes.byteOffset, bytes.length).toString('latin1');
  return [...new Set(text.match(new RegExp(`MARKER<${fate ?? '(?:dead|live)'}:[\\w-]+>`, 'g')))];
}

// ---- commands ---------------------------------------------------------------------------------------------------

/** The prefix rules that the commands need. */
export const MARKER_RULES = {
  'cold:*': 'max-memory=1kb max-disk=1gb',
  'evicted:*': 'max-memory=16kb evict=lru',
};

/** For each type, the commands that add and remove one element. */
const TYPES: Record<string, (key: string, element: string, id: number) => [string[], string[]]> = {
  list: (key, element) => [
    ['RPUSH', key, element],
    ['LREM', key, '0', element],
  ],
  set: (key, element) => [
    ['SADD', key, element],
    ['SREM', key, element],
  ],
  zset: (key, element) => [
    ['ZADD', key, '1', element],
    ['ZREM', key, element],
  ],
  geo: (key, element) => [
    ['GEOADD', key, '1', '2', element],
    ['ZREM', key, element],
  ],
  hash: (key, element, id) => [
    ['HSET', key, `f${id}`, element],
    ['HDEL', key, `f${id}`],
  ],
  'expiring-hash': (key, element, id) => [
    ['HSET', key, `f${id}`, element],
    ['HPEXPIRE', key, '1', 'FIELDS', '1', `f${id}`],
  ],
  stream: (key, element, id) => [
    ['XADD', key, `${id}-0`, 'f', element],
    ['XDEL', key, `${id}-0`],
  ],
};

/** Each list must be sent in order over one connection. `longBytes` is the size of the longest strings. */
export function markerCommands(longBytes = 300_000): { writes: string[][]; removals: string[][] } {
  const writes: string[][] = [];
  const removals: string[][] = [];
  const add = (write: string[], removal?: string[]): void => {
    writes.push(write);
    if (removal) removals.push(removal);
  };
  const dead = (name: string, bytes = 0): string => marker('dead', name).padEnd(bytes, '.');
  for (const [size, bytes] of Object.entries({ small: 0, large: 3000, cold: 700 })) {
    for (const [type, commands] of Object.entries(TYPES)) {
      // Streams never move to disk.
      if (size === 'cold' && type === 'stream') continue;
      const [key, name] = [`${size}:${type}`, `${size}-${type}`];
      add(commands(key, marker('live', name).padEnd(bytes, '.'), 1)[0]);
      add(...commands(key, dead(`${name}-element`, bytes), 2));
      add(commands(`${key}:whole`, dead(name, 2 * bytes), 1)[0], ['DEL', `${key}:whole`]);
    }
  }
  for (const [size, bytes] of Object.entries({ small: 0, large: longBytes, cold: 3000 })) {
    add(['SET', `${size}:string`, marker('live', `${size}-string`).padEnd(bytes, '.')]);
    const ways = [['DEL'], ['SET', 'new'], ['SETRANGE', '0', 'x'.repeat(50)], ['PEXPIRE', '1']];
    for (const [command = '', ...rest] of ways) {
      const key = `${size}:${command}`;
      add(['SET', key, dead(`${size}-${command}`, bytes)], [command, key, ...rest]);
    }
  }
  add(['PFADD', dead('key-name'), 'element'], ['UNLINK', dead('key-name')]);
  add(['SELECT', '1'], ['SELECT', '1']);
  add(['MSET', 'flushed', dead('flushed'), 'cold:flushed', dead('cold-flushed', 3000)], ['FLUSHDB']);
  add(['SELECT', '0'], ['SELECT', '0']);
  add(['SET', EVICTED_KEY, dead('evicted')]);
  // These come last, so that sessions still keep their replies.
  add(['RPUSH', 'popped', dead('popped')], ['LPOP', 'popped']);
  add(['SET', 'taken', dead('taken')], ['GETDEL', 'taken']);
  return { writes, removals };
}

/** No command removes this key. Write keys that start with its name until it is evicted. */
export const EVICTED_KEY = 'evicted:{a}';

/** All markers with this fate that the commands write, sorted. */
export function allMarkers(fate?: Fate): string[] {
  return markersIn(Buffer.from(markerCommands(0).writes.join()), fate).sort();
}

// ---- real nodes -------------------------------------------------------------------------------------------------

/** Drives a running cluster that has one shard, and at least one node without a replica of it. */
export class MarkerCluster {
  constructor(readonly nodes: readonly ServerNode[]) {}

  /** Runs a command that must succeed, and returns its JSON output. */
  async quorate<T>(line: string): Promise<T> {
    const endpoints = this.nodes.map(({ grpc }) => grpc).join();
    const words = [...line.split(' '), '--json', '--yes', '--endpoint', endpoints];
    const { code, out, err } = await runInProcess(...words);
    if (code !== 0) throw new Error(`${line} ended with ${code}: ${out}${err}`);
    return JSON.parse(out) as T;
  }

  /** Writes all markers, and forces cold storage, checkpoints, a replica move and a split. */
  async writeMarkers(): Promise<void> {
    await this.quorate('config set rebalance manual');
    for (const [pattern, rule] of Object.entries(MARKER_RULES))
      await this.quorate(`rules set ${pattern} ${rule.replaceAll(/(\S+)=/g, '--$1 ')}`);
    await this.send(markerCommands().writes);
    // After the second checkpoint, the log is truncated, so the move needs a snapshot.
    await this.quorate('shard checkpoint all');
    await this.send([['SET', 'unmarked', '1']]);
    await this.quorate('shard checkpoint all');
    const { replicas } = await this.quorate<{ replicas: { node: number }[] }>('shard show 1');
    const homes = replicas.map(({ node }) => node);
    const spare = this.nodes.findIndex((_, i) => !homes.includes(i + 1)) + 1;
    await this.quorate(`shard migrate 1 --from ${homes[0]} --to ${spare} --wait`);
    await this.quorate('shard split 1 --force --wait');
    await this.quorate('shard checkpoint all');
    await until(
      () => this.nodes.some(({ directory }) => filesBelow(path.join(directory, 'cold')).length > 0),
      'the cold tier is used',
    );
  }

  /** Deletes, overwrites, expires, evicts or flushes every dead marker. */
  async removeMarkers(): Promise<void> {
    let count = 0;
    await until(async () => {
      const fill = Array.from({ length: 8 }, () => ['SET', `${EVICTED_KEY}${count++}`, '.'.repeat(200)]);
      const [keys] = await this.send([['KEYS', EVICTED_KEY], ...fill]);
      return String(keys) === '';
    }, 'the key is evicted');
    await this.send(markerCommands().removals);
  }

  find(fate?: Fate): FoundMarker[] {
    return findMarkers(
      this.nodes.map(({ directory }) => directory),
      fate,
    );
  }

  async send(commands: readonly string[][]): Promise<unknown[]> {
    const redis = new Redis(this.nodes[0]?.ports.resp ?? 0, '127.0.0.1');
    const replies: unknown[] = [];
    try {
      for (const [name = '', ...args] of commands) replies.push(await redis.call(name, ...args));
      return replies;
    } finally {
      redis.disconnect();
    }
  }
}

// ---- real files -------------------------------------------------------------------------------------------------

export interface FoundMarker {
  readonly marker: string;
  /** The path, with forward slashes. */
  readonly file: string;
}

/** Searches all files, and the LZ4 frames in them. Quorate turns off LevelDB's compression. */
export function findMarkers(directories: readonly string[], fate?: Fate): FoundMarker[] {
  return directories.flatMap(filesBelow).flatMap((file) => {
    const bytes = unlessDeleted(() => readFileSync(file)) ?? Buffer.alloc(0);
    const found = new Set([bytes, decompress(bytes)].flatMap((each) => markersIn(each, fate)));
    return [...found].map((text) => ({ marker: text, file: file.replaceAll(path.sep, '/') }));
  });
}

/** Skips LevelDB's empty lock files, which can't be read on Windows. */
export function filesBelow(directory: string): string[] {
  const entries = unlessDeleted(() => readdirSync(directory, { withFileTypes: true })) ?? [];
  return entries.flatMap((entry) => {
    const name = path.join(directory, entry.name);
    return entry.isDirectory() ? filesBelow(name) : entry.isFile() && entry.name !== 'LOCK' ? [name] : [];
  });
}

function unlessDeleted<T>(read: () => T): T | null {
  try {
    return read();
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code === 'ENOENT') return null;
    throw error;
  }
}

const SECTION_MAGIC = Buffer.from([0x51, 0x2a, 0x4d, 0x18]);

/** Decompresses every checkpoint frame, wherever it is in the file. */
function decompress(bytes: Buffer): Buffer {
  const frames: Buffer[] = [];
  for (let at = bytes.indexOf(SECTION_MAGIC); at >= 0; at = bytes.indexOf(SECTION_MAGIC, at + 1)) {
    try {
      const end = at + SECTION_HEAD_BYTES + readSectionHead(bytes, at);
      const frame = decodeFrameOrFooter(bytes.subarray(at + SECTION_HEAD_BYTES, end));
      if (isFooter(frame)) continue;
      const packed = bytes.subarray(end, end + frame.packedBytes);
      frames.push(Buffer.from(lz4Compressor.decompress(packed, frame.plainBytes)));
    } catch {
      // This is a header, or the frame is incomplete.
    }
  }
  return Buffer.concat(frames);
}
