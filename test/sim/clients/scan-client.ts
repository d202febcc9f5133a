/**
 * A simulated client that repeatedly iterates over the keyspace with SCAN while leaders change and the table grows.
 *
 * It has its own keys, which are never deleted. An iteration must return every key whose SET was acknowledged before it
 * began, regardless of faults. A failed page is retried with the same cursor, through any node. Between pages, the
 * client adds more keys, up to a limit.
 */
import { must, type Prng } from '../../../src/foundation/base/index.js';
import type { ByteStream } from '../../../src/foundation/ports/index.js';
import { UnexpectedReply, type ClientWorld } from './clients.js';
import { encodeRequest, RespReplies, type RespReply } from './resp-replies.js';
import { isRuledKey } from './rule-client.js';
import { isTransactionKey } from './transaction-client.js';
import { ALL_KEYS } from './workload.js';
import type { Owner } from '../world/loop.js';

const STAYING_COUNT = 30;
const KEYS_MAX = 150;
/** Longer than a node's request timeout, so that the node's error arrives first. */
const REPLY_TIMEOUT_MS = 4_000;
const PAUSE_MS_MAX = 80;
const AFTER_FAILURE_MS = 120;
const GROW_CHANCE = 0.5;

export class ScanViolation extends Error {
  override readonly name = 'ScanViolation';
}

export class SimScanner {
  readonly owner: Owner;
  /** The number of complete iterations, from cursor 0 back to cursor 0. */
  walks = 0;
  /** How many of those iterations spanned a leader election. */
  walksAcrossElections = 0;
  private stream: ByteStream | null = null;
  private replies = new RespReplies();
  /** Incremented for each connection, so that data from older streams is ignored. */
  private generation = 0;
  private request: readonly string[] | null = null;
  private stopped = false;
  /** Keys whose SETs were acknowledged, and which must therefore exist. */
  private readonly staying: string[] = [];
  private isWalking = false;
  private cursor = '0';
  private owed = new Set<string>();
  private electionsBefore = 0;

  constructor(
    private readonly world: ClientWorld,
    private readonly prng: Prng,
  ) {
    this.owner = world.loop.owner();
  }

  start(): void {
    this.connect();
  }

  /** Finishes the current scan and starts no new one. */
  stop(): void {
    this.stopped = true;
  }

  get idle(): boolean {
    return this.stopped && this.request === null && !this.isWalking;
  }

  private connect(): void {
    const generation = ++this.generation;
    this.replies = new RespReplies();
    this.stream = this.world.connect(this.owner, this.prng.pick(this.world.addresses), {
      onData: (bytes) => {
        if (generation === this.generation) for (const r of this.replies.push(bytes)) this.onReply(r);
      },
      onDrain: () => undefined,
      onClose: () => {
        if (generation === this.generation) this.reconnect();
      },
    });
    this.later(0, () => this.ask());
  }

  private reconnect(): void {
    this.generation++;
    this.stream = null;
    this.world.loop.schedule(this.owner, this.prng.between(20, 100), () => this.connect());
  }

  /** Skips `run` if the connection has been replaced by then. */
  private later(delayMs: number, run: () => void): void {
    const { generation } = this;
    this.world.loop.schedule(this.owner, delayMs, () => {
      if (generation === this.generation) run();
    });
  }

  private ask(): void {
    const request = this.nextRequest();
    this.request = request;
    if (request === null) return;
    must(this.stream, 'stream').write(encodeRequest(request));
    this.later(REPLY_TIMEOUT_MS, () => {
      if (this.request !== request) return;
      this.stream?.destroy();
      this.reconnect();
    });
  }

  /** Resends a pending request. Both kinds are safe to repeat. */
  private nextRequest(): readonly string[] | null {
    if (this.request !== null) return this.request;
    const isGrowing = this.staying.length < KEYS_MAX && this.prng.chance(GROW_CHANCE);
    if (this.staying.length < STAYING_COUNT || (this.isWalking && isGrowing)) {
      const key = `k${this.staying.length}`;
      return ['SET', key, `${key} stays`];
    }
    if (!this.isWalking) {
      if (this.stopped) return null;
      this.isWalking = true;
      this.cursor = '0';
      this.owed = new Set(this.staying);
      this.electionsBefore = this.world.checkers.elections;
    }
    const request = ['SCAN', this.cursor, 'COUNT', String(this.prng.between(2, 12))];
    return this.prng.chance(0.3) ? [...request, 'MATCH', 'k*'] : request;
  }

  private onReply(reply: RespReply): void {
    const request = must(this.request, 'request');
    if (reply.kind === 'error') {
      if (!/^(TRYAGAIN|CLUSTERDOWN|OUTCOMEUNKNOWN|LOADING|OOM|MISCONF) /.test(reply.text))
        this.unexpected(request, reply);
      return this.later(AFTER_FAILURE_MS, () => this.ask());
    }
    this.request = null;
    this.world.loop.note(`scanner ${request.join(' ')}`);
    if (request[0] === 'SET') {
      if (reply.kind !== 'status') this.unexpected(request, reply);
      this.staying.push(must(request[1], 'key'));
    } else this.takePage(request, reply);
    this.later(this.prng.below(PAUSE_MS_MAX), () => this.ask());
  }

  private takePage(request: readonly string[], reply: RespReply): void {
    const [cursor, keys] = reply.kind === 'array' ? reply.items : [];
    if (cursor?.kind !== 'bulk' || keys?.kind !== 'array') return this.unexpected(request, reply);
    for (const key of keys.items) {
      const text = key.kind === 'bulk' ? key.text : null;
      // A key whose SET is in flight may already exist.
      const isOurs = text !== null && /^k\d+$/.test(text) && Number(text.slice(1)) <= this.staying.length;
      const isOthers =
        text !== null && (ALL_KEYS.includes(text) || isTransactionKey(text) || isRuledKey(text));
      if (text === null || !(isOurs || isOthers)) return this.unexpected(request, key);
      this.owed.delete(text);
    }
    this.cursor = must(cursor.text, 'cursor');
    if (this.cursor === '0') this.endWalk();
  }

  private endWalk(): void {
    this.isWalking = false;
    this.walks++;
    if (this.world.checkers.elections > this.electionsBefore) this.walksAcrossElections++;
    if (this.owed.size === 0) return;
    const missing = [...this.owed].join(', ');
    throw new ScanViolation(`walk ${this.walks} did not return ${missing}, which were there all the time`);
  }

  private unexpected(request: readonly string[], reply: RespReply): never {
    throw new UnexpectedReply(`"${request.join(' ')}" was answered by ${JSON.stringify(reply)}`);
  }
}
