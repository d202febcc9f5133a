/**
 * A simulated client that checks commands on a whole database. DBSIZE, KEYS, SCAN and FLUSHDB must neither miss a key
 * nor see it twice, regardless of its shard, and deleted keys must not reappear.
 *
 * The client has its own databases, sends one command at a time, and writes each key once. A command whose outcome is
 * unknown may still be applied at any time. Such a SET leaves its key in doubt forever, and after such a FLUSHDB the
 * client switches databases.
 */
import type { Prng } from '../../../src/foundation/base/index.js';
import type { ByteStream } from '../../../src/foundation/ports/index.js';
import type { Marks } from '../checks/marks.js';
import type { Owner } from '../world/loop.js';
import { UnexpectedReply, type ClientWorld } from './clients.js';
import { show } from './resp-call.js';
import { encodeRequest, RespReplies, type RespReply } from './resp-replies.js';

/** No other client uses these databases. The last database is never flushed. */
const FIRST_DATABASE = 8;
const LAST_DATABASE = 14;
const KEYS_MAX = 60;
/** Longer than a node's request timeout. */
const REPLY_TIMEOUT_MS = 4_000;
const THINK_MS_MAX = 15;
const AFTER_FAILURE_MS = 120;
const FAILED = /^(TRYAGAIN|CLUSTERDOWN|LOADING|OOM|MISCONF|OUTCOMEUNKNOWN) /;
/** 2100-01-01, so that no clock fault makes a key expire. */
const FAR_MS = 4_102_444_800_000;

export class KeyspaceViolation extends Error {
  override readonly name = 'KeyspaceViolation';
}

interface Request {
  readonly words: readonly string[];
  readonly onReply: (reply: RespReply) => void;
  /** `isFinal` is true if the command can have no further effect. */
  readonly onFailure?: (isFinal: boolean) => void;
}

export class SimKeyspaceClient {
  readonly owner: Owner;
  /** True once the final KEYS after `stop` has been checked. */
  idle = false;
  private isStopped = false;
  private stream: ByteStream | null = null;
  private cancelTimer = (): void => undefined;
  private request: Request | null = null;
  private database = FIRST_DATABASE;
  private selected = 0;
  private written = 0;
  private readonly present = new Set<string>();
  /** Keys that may exist until the next flush. */
  private readonly possible = new Set<string>();
  /** Keys that may appear at any time. */
  private readonly pending = new Set<string>();
  private scan: { cursor: string; readonly missing: Set<string> } | null = null;

  constructor(
    private readonly world: ClientWorld,
    private readonly prng: Prng,
    private readonly marks: Marks,
  ) {
    this.owner = world.loop.owner();
  }

  start(): void {
    const parser = new RespReplies();
    const stream = this.world.connect(this.owner, this.prng.pick(this.world.addresses), {
      onData: (bytes) => {
        for (const reply of parser.push(bytes)) if (this.stream === stream) this.onReply(reply);
      },
      onDrain: () => undefined,
      onClose: () => {
        if (this.stream === stream) this.reconnect();
      },
    });
    this.stream = stream;
    this.selected = 0;
    this.send();
  }

  stop(): void {
    this.isStopped = true;
  }

  private reconnect(): void {
    const { stream, request } = this;
    this.stream = this.request = null;
    stream?.destroy();
    request?.onFailure?.(false);
    if (!this.idle) this.setTimer(this.prng.between(20, 100), () => this.start());
  }

  private setTimer(delayMs: number, run: () => void): void {
    this.cancelTimer();
    this.cancelTimer = this.world.loop.schedule(this.owner, delayMs, run);
  }

  private send(): void {
    if (this.idle) return;
    this.request = this.nextRequest();
    this.stream?.write(encodeRequest(this.request.words));
    this.setTimer(REPLY_TIMEOUT_MS, () => this.reconnect());
  }

  private onReply(reply: RespReply): void {
    const { request } = this;
    if (request === null || (reply.kind === 'error' && !FAILED.test(reply.text)))
      throw new UnexpectedReply(`"${request?.words.join(' ')}" was answered by ${show(reply)}`);
    this.request = null;
    this.world.loop.note(`keyspace ${request.words.join(' ')} ${reply.kind}`);
    if (reply.kind === 'error') request.onFailure?.(!reply.text.startsWith('OUTCOMEUNKNOWN'));
    else request.onReply(reply);
    const delayMs = reply.kind === 'error' ? AFTER_FAILURE_MS : this.prng.below(THINK_MS_MAX);
    this.setTimer(delayMs, () => this.send());
  }

  private nextRequest(): Request {
    const { prng, present, database } = this;
    if (this.selected !== database)
      return { words: ['SELECT', String(database)], onReply: () => (this.selected = database) };
    if (this.isStopped) return this.keys(true);
    const draw = prng.below(100);
    if (draw < 15) return this.size();
    if (draw < 25) return this.keys(false);
    if (draw < 40) return this.page();
    if (draw < 42 && database < LAST_DATABASE) return this.flush();
    if (present.size === 0 || (draw < 75 && present.size < KEYS_MAX)) return this.set();
    const key = prng.pick([...present]);
    return draw < 85 ? this.expiry(key) : this.delete(key);
  }

  private set(): Request {
    const key = `f${this.written++}`;
    return {
      words: ['SET', key, key, 'PXAT', String(FAR_MS)],
      onReply: () => this.present.add(key),
      onFailure: (isFinal) => isFinal || this.pending.add(key),
    };
  }

  private delete(key: string): Request {
    this.present.delete(key);
    this.scan?.missing.delete(key);
    return {
      words: ['DEL', key],
      onReply: (reply) => this.expect(show(reply) === '1', `DEL did not find ${key}`),
      onFailure: () => this.possible.add(key),
    };
  }

  private expiry(key: string): Request {
    // The log's time may be ahead of the clocks, and absolute times are shifted by that much.
    const onReply = (reply: RespReply): void =>
      this.expect(Number(show(reply)) > 0, `PEXPIRETIME of ${key} is ${show(reply)}`);
    return { words: ['PEXPIRETIME', key], onReply };
  }

  private flush(): Request {
    const { present, possible, pending } = this;
    this.scan = null;
    for (const key of present) possible.add(key);
    present.clear();
    const onReply = (): void => {
      possible.clear();
      this.marks.hit('database_flushed');
    };
    const onFailure = (isFinal: boolean): void => {
      if (isFinal) return;
      this.database++;
      possible.clear();
      pending.clear();
    };
    return { words: ['FLUSHDB'], onReply, onFailure };
  }

  private size(): Request {
    const least = this.present.size;
    const most = least + this.possible.size + this.pending.size;
    const onReply = (reply: RespReply): void => {
      const size = Number(show(reply));
      this.expect(size >= least && size <= most, `DBSIZE is ${size}, and not from ${least} to ${most}`);
    };
    return { words: ['DBSIZE'], onReply };
  }

  private keys(isLast: boolean): Request {
    const onReply = (reply: RespReply): void => {
      const keys = this.keysIn('KEYS', reply);
      this.expect(new Set(keys).size === keys.length, `KEYS returned a key twice: ${keys.join(' ')}`);
      const missing = [...this.present].filter((key) => !keys.includes(key));
      this.expect(missing.length === 0, `KEYS missed ${missing.join(' ')}`);
      this.idle = isLast;
    };
    return { words: ['KEYS', '*'], onReply };
  }

  private page(): Request {
    const scan = (this.scan ??= { cursor: '0', missing: new Set(this.present) });
    const onReply = (reply: RespReply): void => {
      const [cursor, page] = reply.kind === 'array' ? reply.items : [];
      if (cursor === undefined || page === undefined) throw new UnexpectedReply(`SCAN: ${show(reply)}`);
      for (const key of this.keysIn('SCAN', page)) scan.missing.delete(key);
      scan.cursor = show(cursor);
      if (scan.cursor !== '0') return;
      this.expect(scan.missing.size === 0, `SCAN missed ${[...scan.missing].join(' ')}`);
      this.scan = null;
    };
    return { words: ['SCAN', scan.cursor, 'COUNT', String(this.prng.between(2, 12))], onReply };
  }

  private keysIn(command: string, reply: RespReply): string[] {
    const keys = reply.kind === 'array' ? reply.items.map(show) : [];
    const { present, possible, pending } = this;
    const deleted = keys.filter((key) => !present.has(key) && !possible.has(key) && !pending.has(key));
    this.expect(deleted.length === 0, `${command} returned ${deleted.join(' ')}, which had been deleted`);
    return keys;
  }

  private expect(isRight: boolean, what: string): void {
    if (!isRight) throw new KeyspaceViolation(`database ${this.database}: ${what}`);
  }
}
