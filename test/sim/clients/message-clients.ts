/** Clients that receive push messages: subscribers, and caches that get invalidations. */
import type { ByteStream } from '../../../src/foundation/ports/index.js';
import type { Machine } from '../world/cluster.js';
import type { PlainWorld } from '../worlds/plain-world.js';
import { encodeRequest, RespReplies, type RespReply } from './resp-replies.js';

const READ_EVERY_MS = 50;

/** A connection that can send at any time, and passes on everything it receives. */
class PushConnection {
  isClosed = false;
  private readonly stream: ByteStream;

  constructor(world: PlainWorld, machine: Machine, onReply: (reply: RespReply) => void) {
    const replies = new RespReplies();
    this.stream = world.network.connectStream(world.loop.owner(), machine.settings.resp[0]?.address ?? '', {
      onData: (bytes) => replies.push(bytes).forEach(onReply),
      onDrain: () => undefined,
      onClose: () => (this.isClosed = true),
    });
  }

  send(...words: string[]): void {
    if (!this.isClosed) this.stream.write(encodeRequest(words));
  }
}

/** Caches the values of some keys until they are invalidated. */
export class NearCache {
  readonly values = new Map<string, number>();
  private readonly asked: string[] = [];
  private readonly connection: PushConnection;
  /** The number of replies to HELLO and CLIENT TRACKING that are still expected. */
  private greetings = 2;

  constructor(
    private readonly world: PlainWorld,
    machine: Machine,
    private readonly keys: readonly string[],
  ) {
    this.connection = new PushConnection(world, machine, (reply) => this.onReply(reply));
    this.connection.send('HELLO', '3');
    this.connection.send('CLIENT', 'TRACKING', 'on');
    this.readMissing();
  }

  private readMissing(): void {
    for (const key of this.keys) {
      if (this.values.has(key) || this.asked.includes(key) || this.connection.isClosed) continue;
      this.asked.push(key);
      this.connection.send('GET', key);
    }
    this.world.loop.schedule(this.world.loop.owner(), READ_EVERY_MS, () => this.readMissing());
  }

  private onReply(reply: RespReply): void {
    if (reply.kind === 'push') return this.forget(reply.items[1]);
    if (this.greetings-- > 0) return;
    const key = this.asked.shift() ?? '';
    if (reply.kind === 'bulk') this.values.set(key, Number(reply.text ?? 0));
  }

  private forget(keys: RespReply | undefined): void {
    if (keys?.kind !== 'array') return this.values.clear();
    for (const key of keys.items) if (key.kind === 'bulk') this.values.delete(key.text ?? '');
  }
}

/** Subscribes to a channel on which numbers are published. */
export class NumberSubscriber {
  readonly receivedNumbers: number[] = [];
  private readonly connection: PushConnection;

  constructor(world: PlainWorld, machine: Machine, channel: string) {
    this.connection = new PushConnection(world, machine, (reply) => {
      if (reply.kind !== 'array') return;
      const [type, , message] = reply.items;
      if (type?.kind === 'bulk' && type.text === 'message' && message?.kind === 'bulk') {
        this.receivedNumbers.push(Number(message.text));
      }
    });
    this.connection.send('SUBSCRIBE', channel);
  }

  get isClosed(): boolean {
    return this.connection.isClosed;
  }
}

/** Sends commands with consecutive numbers at a steady rate, and records when each was acknowledged. */
export class NumberSender {
  sent = 0;
  /** The acknowledged numbers by key, in chronological order, for finding the highest one before a given time. */
  readonly acknowledged: {
    readonly words: readonly string[];
    readonly number: number;
    readonly atMs: number;
  }[] = [];
  private readonly waiting: { words: readonly string[]; number: number }[] = [];
  private readonly connection: PushConnection;
  private isStopped = false;

  constructor(
    private readonly world: PlainWorld,
    machine: Machine,
    private readonly everyMs: number,
    private readonly wordsOf: (number: number) => readonly string[],
  ) {
    this.connection = new PushConnection(world, machine, (reply) => {
      const sent = this.waiting.shift();
      if (sent !== undefined && reply.kind !== 'error') {
        this.acknowledged.push({ ...sent, atMs: world.loop.now() });
      }
    });
    this.sendNext();
  }

  stop(): void {
    this.isStopped = true;
  }

  private sendNext(): void {
    if (this.isStopped || this.connection.isClosed) return;
    const number = ++this.sent;
    const words = this.wordsOf(number);
    this.waiting.push({ words, number });
    this.connection.send(...words);
    this.world.loop.schedule(this.world.loop.owner(), this.everyMs, () => this.sendNext());
  }
}
