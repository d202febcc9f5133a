/**
 * Repeatedly kills a node with kill -9 in the middle of a checkpoint, and restarts it on the same data directory. The
 * node's limits are so low that it writes checkpoints back to back. Clients write continuously and track what was
 * acknowledged. After each restart, every acknowledged write must exist and no increment may be applied twice. A write
 * that got no reply may or may not exist.
 */
import { existsSync, readdirSync } from 'node:fs';
import path from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';

import { Prng } from '../../src/foundation/base/index.js';
import { createNodes, isReady, until, type Sandbox, type ServerNode } from './process-cluster.js';
import { ReplyError, RespClient } from '../clients/resp-client.js';

const SHARDS = 2;
const CLIENTS = 8;
/** Keys per client. Their values make checkpoints large enough for a kill to interrupt. */
const KEYS = 250;
const VALUE_BYTES = 4096;
/**
 * The maximum delay between the appearance of a checkpoint's temporary file and the kill. A checkpoint takes a few tens
 * of milliseconds.
 */
const DELAY_MS_MAX = 60;

export interface KillCounts {
  readonly rounds: number;
  /** The number of kills that left a partly written checkpoint. */
  readonly during: number;
  readonly acknowledged: number;
  /** The number of complete checkpoint files found after kills. */
  readonly files: number;
}

/**
 * A client that writes increasing numbers to its own keys. It tracks each key's last acknowledged number, and the
 * unacknowledged write that may also have been applied.
 */
class Writer {
  private readonly acked = new Map<string, number>();
  private open: { key: string; number: number } | null = null;
  private counted = 0;
  private countOpen = false;
  private next = 1;
  acknowledged = 0;

  constructor(private readonly id: number) {}

  /** Writes until the connection breaks. */
  async write(client: RespClient): Promise<void> {
    try {
      for (;;) {
        const number = this.next++;
        const key = `w${this.id}:${number % KEYS}`;
        this.open = { key, number };
        expectReply(await client.call('SET', key, valueOf(number)), 'OK');
        this.acked.set(key, number);
        this.open = null;
        this.countOpen = true;
        expectReply(await client.call('INCR', `c${this.id}`), this.counted + 1);
        this.counted++;
        this.countOpen = false;
        this.acknowledged += 2;
      }
    } catch (error) {
      if (error instanceof WrongReply) throw error;
    }
  }

  /** Throws if an acknowledged write is missing, or if a key has a value that was never sent. */
  async verify(client: RespClient): Promise<void> {
    const keys = [...new Set([...this.acked.keys(), ...(this.open === null ? [] : [this.open.key])])];
    const values = await Promise.all(keys.map((key) => client.call('GET', key)));
    keys.forEach((key, i) => {
      const allowed: (string | null)[] = [
        this.acked.has(key) ? valueOf(this.acked.get(key) as number) : null,
      ];
      if (this.open?.key === key) allowed.push(valueOf(this.open.number));
      const found = values[i];
      if (!allowed.includes(found as string | null)) {
        const shown = typeof found === 'string' ? found.slice(0, 20) : JSON.stringify(found);
        throw new Error(
          `${key}: the last acknowledged value was ${String(this.acked.get(key))}, but found ${shown}`,
        );
      }
      if (typeof found === 'string') this.acked.set(key, Number(found.slice(0, found.indexOf(' '))));
    });
    const count = Number(await client.call('GET', `c${this.id}`));
    if (count !== this.counted && !(this.countOpen && count === this.counted + 1))
      throw new Error(`c${this.id}: expected ${this.counted}, but found ${count}`);
    this.counted = count;
    this.countOpen = false;
    this.open = null;
  }
}

class WrongReply extends Error {}

function expectReply(reply: unknown, wanted: string | number): void {
  if (reply === wanted) return;
  // The node was killed while the write was in flight, so treat this as no reply.
  if (reply instanceof ReplyError && reply.text.startsWith('OUTCOMEUNKNOWN')) throw new Error(reply.text);
  throw new WrongReply(`expected ${wanted}, got ${JSON.stringify(reply)}`);
}

/** Returns a value that starts with the number, padded with bytes that don't compress well. */
function valueOf(number: number): string {
  let text = `${number} `;
  let state = number;
  while (text.length < VALUE_BYTES) {
    state = (Math.imul(state, 1664525) + 1013904223) >>> 0;
    text += state.toString(36);
  }
  return text;
}

function checkpointFiles(node: ServerNode): string[] {
  const root = path.join(node.directory, 'checkpoints');
  if (!existsSync(root)) return [];
  return readdirSync(root).flatMap((group) => readdirSync(path.join(root, group)));
}

const isTemporary = (name: string): boolean => name.startsWith('tmp-');

export async function killDuringCheckpoints(
  sandbox: Sandbox,
  rounds: number,
  onRound: (counts: KillCounts) => void = () => undefined,
): Promise<KillCounts> {
  const limits = ['--internal-checkpoint-entries', '16', '--internal-checkpoint-bytes', '4096'];
  const [node] = (await createNodes(sandbox, 1, ['--single', '--shards', String(SHARDS), ...limits])) as [
    ServerNode,
  ];
  const writers = Array.from({ length: CLIENTS }, (_, id) => new Writer(id));
  let during = 0;
  let files = 0;
  const counts = (done: number): KillCounts => ({
    rounds: done,
    during,
    files,
    acknowledged: writers.reduce((sum, { acknowledged }) => sum + acknowledged, 0),
  });
  const delays = new Prng(rounds);
  for (let round = 1; round <= rounds; round++) {
    node.start();
    await until(() => isReady(node), `the node is ready in round ${round}`, 40_000);
    const clients = await Promise.all(writers.map(() => RespClient.connect(node.resp)));
    await Promise.all(writers.map((writer, i) => writer.verify(clients[i] as RespClient)));
    const before = counts(0).acknowledged;
    const writing = writers.map((writer, i) => writer.write(clients[i] as RespClient));
    // Write every key before the first kill, so that checkpoints have something to write.
    const enough = round === 1 ? CLIENTS * KEYS * 2 : CLIENTS;
    await until(() => counts(0).acknowledged > before + enough, 'writes are acknowledged', 60_000);
    await until(() => checkpointFiles(node).some(isTemporary), 'a checkpoint is being written', 60_000);
    await sleep(delays.below(DELAY_MS_MAX));
    await node.kill();
    await Promise.all(writing);
    for (const client of clients) client.close();
    const found = checkpointFiles(node);
    files += found.filter((name) => !isTemporary(name)).length;
    if (found.some(isTemporary)) during++;
    onRound(counts(round));
  }
  // Start the node one last time, verify everything again, and check that its log reports no corrupt file or record.
  node.start();
  await until(() => isReady(node), 'the node is ready after the last kill', 40_000);
  const client = await RespClient.connect(node.resp);
  for (const writer of writers) await writer.verify(client);
  client.close();
  const logged = /"(checkpoint is corrupt[^"]*|replica is suspect[^"]*|corrupt log records)"/.exec(
    node.log(),
  );
  if (logged !== null) throw new Error(`a kill must not corrupt any data, but the node logged: ${logged[1]}`);
  return counts(rounds);
}
