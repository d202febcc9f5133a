/** An application's connection, which checks each reply against its prediction, its twin's reply and the rules. */
import assert from 'node:assert/strict';
import { createHash } from 'node:crypto';

import type { ByteStream } from '../../../src/foundation/ports/index.js';
import { show } from '../clients/resp-call.js';
import { encodeRequest, RespReplies, type RespReply } from '../clients/resp-replies.js';
import type { ResumableWorld } from '../resumable/resumable-world.js';
import type { Call, Rules } from './rules.js';
import { isShared, SCRIPTS, step, type Step } from './workload.js';

export const PASSWORD = 'a-long-password';
const FAILURE = /^(TRYAGAIN|CLUSTERDOWN|LOADING|OUTCOMEUNKNOWN|EXECABORT)/;
const SHOWN_MAX = 120;

/** The direct clients or the proxied ones. Each side has its own database, so both use the same keys and shards. */
export interface Side {
  readonly name: 'direct' | 'proxied';
  readonly database: number;
  readonly world: ResumableWorld;
  readonly rules: Rules;
  readonly addresses: readonly string[];
  readonly calls: Call[];
  readonly connections: Connection[];
  /** The reply of the twin that was first. Both sides share it. */
  readonly twinReplies: Map<Step, string>;
}

/** The user `slow` doesn't read its replies, so a node may disconnect it. */
export type User = 'app' | 'slow';

export class Connection {
  readonly waiting: Call[] = [];
  /** The keys whose values can't be predicted, because a command on them has failed or was left out. */
  readonly doubted = new Set<string>();
  /** A subscriber's messages, and the time from which it must get them all. */
  readonly messages: string[] = [];
  subscribedMs = Infinity;
  isClosed = false;
  wasDropped = false;
  isPaused = false;
  /** Called whenever the last waiting command has got its reply. */
  onAnswered = (): void => undefined;
  private readonly stream: ByteStream;
  private readonly loadedScripts = new Set<string>();
  private oldestSinceMs = 0;

  constructor(
    private readonly side: Side,
    private readonly user: User = 'app',
  ) {
    const { network, loop, prng } = side.world;
    const parser = new RespReplies();
    this.stream = network.connectStream(loop.owner(), prng.pick(side.addresses), {
      onData: (bytes) => parser.push(bytes).forEach((reply) => this.isClosed || this.onReply(reply)),
      onDrain: () => undefined,
      onClose: () => this.onClose(),
    });
    side.connections.push(this);
    this.send([step(`AUTH ${user} ${PASSWORD}`, [], 'OK'), step(`SELECT ${side.database}`, [], 'OK')]);
  }

  private get isProxied(): boolean {
    return this.side.name === 'proxied';
  }

  private get nowMs(): number {
    return this.side.world.loop.now();
  }

  send(steps: readonly Step[]): void {
    if (this.waiting.length === 0) this.oldestSinceMs = this.nowMs;
    for (const step of steps) {
      const call: Call = { step, sentMs: this.nowMs, outcome: 'unknown', reply: '' };
      this.waiting.push(call);
      this.side.calls.push(call);
      this.side.rules.onSent(step);
    }
    this.stream.write(Buffer.concat(steps.map((step) => encodeRequest(this.wordsOf(step)))));
  }

  setPaused(isPaused: boolean): void {
    this.isPaused = isPaused;
    if (isPaused && this.user === 'app') this.side.rules.isUserStalled = true;
    this.oldestSinceMs = this.nowMs;
    if (isPaused) this.stream.pause();
    else this.stream.resume();
  }

  leave(): void {
    this.isClosed = true;
    this.waiting.length = 0;
    this.stream.destroy();
  }

  checkDeadline(): void {
    const oldest = this.waiting[0]?.step;
    if (oldest === undefined || this.isPaused) return;
    if (oldest.blockMs === undefined) {
      if (this.isProxied && this.side.rules.isOverdue(this.oldestSinceMs))
        this.fail('no reply in time', oldest);
    } else if (this.isDoubted(oldest)) {
      // Its list may be empty for good.
      this.leave();
    }
  }

  /** Like ioredis, it sends a script's text once on each connection, and relies on its digest from then on. */
  private wordsOf({ command }: Step): string[] {
    const words = command.replace('CHANNEL', this.side.name).split(' ');
    if (words[0] !== 'RUN') return words;
    const text = SCRIPTS[words[1] as string] as string;
    const isLoaded = this.loadedScripts.has(text);
    this.loadedScripts.add(text);
    const script = isLoaded ? ['EVALSHA', createHash('sha1').update(text).digest('hex')] : ['EVAL', text];
    return [...script, ...words.slice(2)];
  }

  private isDoubted({ keys }: Step): boolean {
    return keys.some((key) => this.doubted.has(key));
  }

  doubt({ keys }: Step): void {
    for (const key of keys) if (!isShared(key)) this.doubted.add(key);
  }

  private onReply(frame: RespReply): void {
    const reply = show(frame);
    if (reply.startsWith('[message ')) return void this.messages.push(reply.slice(0, -1).split(' ')[2] ?? '');
    const call = this.waiting.shift() ?? this.fail(`an extra reply: ${reply}`);
    this.oldestSinceMs = this.nowMs;
    call.reply = reply;
    if (FAILURE.test(reply)) this.onFailure(call);
    else this.onResult(call);
    if (this.waiting.length === 0) this.onAnswered();
  }

  private onFailure(call: Call): void {
    if (!this.side.rules.mayFail(this.isProxied, call)) this.fail(call.reply, call.step);
    if (!call.reply.startsWith('OUTCOMEUNKNOWN')) call.outcome = 'failed';
    this.doubt(call.step);
    // The proxy closes a connection that has never worked.
    if (call.step.command.startsWith('AUTH')) this.leave();
  }

  private onResult(call: Call): void {
    const { step, reply } = call;
    const { expected } = step;
    call.outcome = 'ran';
    if (reply.includes('NOSCRIPT')) this.fail(reply, step);
    if (reply === '[]' && this.nowMs - call.sentMs < 0.99 * (step.blockMs ?? 0))
      this.fail('nil too early', step);
    if (step.command.startsWith('SUBSCRIBE')) this.subscribedMs = this.nowMs;
    if (this.isDoubted(step)) return this.doubt(step);
    if (typeof expected === 'string' ? reply !== expected : !expected.test(reply))
      this.fail(`${reply} instead of ${expected}`, step);
    if (step.varies === true) return;
    const twinReply = this.side.twinReplies.get(step) ?? reply;
    if (reply !== twinReply) this.fail(`${reply}, but the twin got ${twinReply}`, step);
    this.side.twinReplies.set(step, reply);
  }

  private onClose(): void {
    if (this.isClosed) return;
    const { rules } = this.side;
    // A subscriber is closed if it may have missed a message.
    const mayClose =
      this.subscribedMs < Infinity ? !rules.isCalm : rules.mayClose(this.isProxied, this.waiting[0]);
    if (!mayClose && (this.isProxied || this.user !== 'slow'))
      this.fail('the connection was closed', this.waiting[0]?.step);
    this.wasDropped = true;
    this.leave();
  }

  private fail(problem: string, step?: Step): never {
    const shorten = (text: string): string => text.replace(/[.\0]{2,}/g, '..').slice(0, 2 * SHOWN_MAX);
    const command = step === undefined ? '' : `${shorten(step.command)} (${step.keys.join(' ')}): `;
    assert.fail(`${this.side.name}: ${command}${shorten(problem)}, at ${Math.round(this.nowMs)} ms`);
  }
}
