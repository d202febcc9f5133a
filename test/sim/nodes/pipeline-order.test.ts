/**
 * Pipelines across many shards on three nodes, while a node is killed and restarted. KEYS, SCAN, RANDOMKEY and DBSIZE
 * reflect the earlier commands in their pipeline and none of the later ones. Each client has its own database, so a
 * model can predict every reply.
 */
import { expect, test } from 'vitest';
import { Prng } from '../../../src/foundation/base/index.js';
import { encodeRequest, RespReplies, type RespReply } from '../clients/resp-replies.js';
import type { Machine } from '../world/cluster.js';
import { PlainWorld } from '../worlds/plain-world.js';

/** More shards than KEYS queries at a time. */
const SHARDS = 12;
const KEYS = Array.from({ length: 10 }, (_, i) => `key${i}`);
const ROUNDS = 30;
const ROUND_MS_MAX = 20_000;
const COMMANDS_MAX = 12;

/** A client that sends a whole pipeline at once, and compares the replies with the expected ones. */
class PipelineClient {
  /** The number of replies that were compared. */
  compared = 0;
  private readonly keys = new Set<string>();

  constructor(
    private readonly world: PlainWorld,
    private readonly via: Machine,
    private readonly database: number,
    private readonly prng: Prng,
  ) {}

  /** Sends some commands in one write, and compares their replies up to the first error. */
  runRound(): void {
    const commands = Array.from({ length: this.prng.between(3, COMMANDS_MAX) }, () => this.draw());
    const replies = this.send([['SELECT', String(this.database)], ['FLUSHDB'], ...commands]);
    this.keys.clear();
    for (const [i, reply] of replies.slice(2).entries()) {
      const failed = replies.slice(0, i + 3).some(({ kind }) => kind === 'error');
      if (failed) return;
      this.compare(commands[i] as string[], reply);
      this.compared++;
    }
  }

  private draw(): string[] {
    const key = this.prng.pick(KEYS);
    const commands = [
      ['SET', key, 'v'],
      ['DEL', key],
      ['KEYS', '*'],
      ['DBSIZE'],
      ['RANDOMKEY'],
      ['SCAN', '0'],
    ];
    return this.prng.chance(0.5) ? ['SET', key, 'v'] : this.prng.pick(commands);
  }

  private send(commands: readonly string[][]): RespReply[] {
    const parser = new RespReplies();
    const replies: RespReply[] = [];
    let isClosed = false;
    const stream = this.world.network.connectStream(
      this.world.loop.owner(),
      this.via.settings.resp[0]?.address ?? '',
      {
        onData: (bytes) => replies.push(...parser.push(bytes)),
        onDrain: () => undefined,
        onClose: () => (isClosed = true),
      },
    );
    stream.write(Buffer.concat(commands.map((words) => encodeRequest(words))));
    this.world.until('a pipeline', ROUND_MS_MAX, () =>
      isClosed || replies.length === commands.length ? null : `${replies.length} replies`,
    );
    stream.destroy();
    return replies;
  }

  private compare([name, key = '']: readonly string[], reply: RespReply): void {
    const { keys } = this;
    if (name === 'SET') keys.add(key);
    else if (name === 'DEL') keys.delete(key);
    else if (name === 'DBSIZE') expect(reply).toEqual({ kind: 'int', value: keys.size });
    else if (name === 'KEYS') expect(textsIn(reply).sort()).toEqual([...keys].sort());
    else if (name === 'SCAN') expect([...keys]).toEqual(expect.arrayContaining(textsIn(reply).slice(1)));
    else expect(keys.size === 0 ? [null] : [...keys]).toContain(textsIn(reply)[0]);
  }
}

function textsIn(reply: RespReply): (string | null)[] {
  if (reply.kind === 'array' || reply.kind === 'push') return reply.items.flatMap(textsIn);
  return [reply.kind === 'int' ? String(reply.value) : reply.text];
}

test('a pipeline sees its own writes in order, despite leader failures', () => {
  const world = new PlainWorld(SHARDS, 17);
  const prng = new Prng(4);
  const { machines } = world.cluster;
  const clients = machines.map(
    (machine, i) => new PipelineClient(world, machine, i + 1, prng.stream(`client ${i}`)),
  );
  for (let round = 0; round < ROUNDS; round++) {
    const victim = round % 10 === 5 ? machines[Math.floor(round / 10) % machines.length] : undefined;
    if (victim !== undefined) world.cluster.crash(victim, 'kill');
    for (const client of clients) client.runRound();
    if (victim !== undefined) world.cluster.start(victim);
  }
  for (const { compared } of clients) expect(compared).toBeGreaterThan(ROUNDS);
});
