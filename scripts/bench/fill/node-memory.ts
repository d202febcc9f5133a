/** Measures the memory of a Quorate node after filling it over RESP. */
import { readFileSync } from 'node:fs';
import net from 'node:net';
import { setTimeout as sleep } from 'node:timers/promises';

import type { BenchContext } from '../bench-context.js';
import { startSingle } from '../systems/quorate.js';

const KEY_BYTES = 16;
const VALUE_BYTES = 32;
const BATCH_KEYS = 1000;
/** The wait before measuring, so that the server can settle and run its idle maintenance. */
const SETTLE_MS = 5000;

/** The overhead per key in bytes on a single node with 16 shards, including its log and buffers. */
export async function measureNode(context: BenchContext, directory: string, keys: number): Promise<number> {
  const node = await startSingle(context, directory, 16);
  return measure(node.forwardPorts[0] as number, node.pids[0] as number, keys).finally(() => node.stop());
}

async function measure(port: number, pid: number, keys: number): Promise<number> {
  await fill(port, Math.min(keys, BATCH_KEYS)); // warm up, so that connections and compiled code aren't counted
  await sleep(SETTLE_MS);
  const before = residentBytesOf(pid);
  await fill(port, keys);
  await sleep(SETTLE_MS);
  return (residentBytesOf(pid) - before) / keys - KEY_BYTES - VALUE_BYTES;
}

export function residentBytesOf(pid: number): number {
  const line = /^VmRSS:\s+(\d+) kB/m.exec(readFileSync(`/proc/${pid}/status`, 'utf8'));
  return Number(line?.[1]) * 1024;
}

/** Sets keys 0 to `keys` - 1, one batch at a time. */
function fill(port: number, keys: number): Promise<void> {
  const head = Buffer.from(`*3\r\n$3\r\nSET\r\n$${KEY_BYTES}\r\n`);
  const tail = Buffer.from(`\r\n$${VALUE_BYTES}\r\n${'x'.repeat(VALUE_BYTES)}\r\n`);
  const key = new Uint8Array(KEY_BYTES);
  return new Promise((resolve, reject) => {
    const socket = net.connect(port, '127.0.0.1');
    let sent = 0;
    let left = 0;
    const next = (): void => {
      if (sent === keys) return void socket.end(resolve);
      const count = Math.min(BATCH_KEYS, keys - sent);
      const parts: Buffer[] = [];
      for (let i = 0; i < count; i++) {
        writeKey(key, sent++);
        parts.push(head, Buffer.from(key), tail);
      }
      left = count * '+OK\r\n'.length;
      socket.write(Buffer.concat(parts));
    };
    socket.on('connect', next);
    socket.on('data', (bytes) => {
      if (bytes.includes('-')) return void socket.destroy(new Error(bytes.toString('latin1').slice(0, 200)));
      left -= bytes.length;
      if (left === 0) next();
    });
    socket.on('error', reject);
  });
}

/** Writes the name of key `n`, `key:` and twelve digits. */
function writeKey(key: Uint8Array, n: number): void {
  let rest = n;
  key.set([0x6b, 0x65, 0x79, 0x3a]);
  for (let at = KEY_BYTES - 1; at >= 4; at--) {
    key[at] = 0x30 + (rest % 10);
    rest = Math.floor(rest / 10);
  }
}
