/**
 * Writes its own keys with `SET key value GET`, one command at a time. Every value is unique and every reply contains
 * the previous value, so each acknowledged write is verified by the next one, and overwriting can't hide a lost write.
 */
import assert from 'node:assert/strict';

import type { Prng } from '../../../src/foundation/base/index.js';
import type { ByteStream } from '../../../src/foundation/ports/index.js';
import { SIM_LOG_SIZES } from '../world/disk.js';
import type { Machine } from '../world/cluster.js';
import type { Owner } from '../world/loop.js';
import type { PlainWorld } from '../worlds/plain-world.js';
import { encodeRequest, RespReplies } from './resp-replies.js';

const KEYS = 8;
const RETRY_MS = 50;
/** Larger than a journal segment, so that the value bypasses the journal. */
const LARGE_BYTES = SIM_LOG_SIZES.journalBytes / 4 + 1;
const LARGE_CHANCE = 0.003;

export class ChainedWriter {
  readonly keys: readonly string[];
  acknowledged = 0;
  private sent = 0;
  /** The last value of each key that was acknowledged or read. */
  private readonly known = new Map<string, string | null>();
  /** Writes that got no reply. Each may take effect at any time, but only once. */
  private readonly unknown = new Map<string, string>();
  private connection: { readonly owner: Owner; readonly stream: ByteStream } | null = null;

  constructor(
    private readonly world: PlainWorld,
    private readonly prng: Prng,
    name: string,
  ) {
    this.keys = Array.from({ length: KEYS }, (_, i) => `${name}-${i}`);
  }

  /** Writes through this machine until `stop`, or until the connection breaks. */
  start(via: Machine, pauseMs: number): void {
    this.stop();
    const { loop, network } = this.world;
    const owner = loop.owner();
    const replies = new RespReplies();
    let key = '';
    let value = '';
    const send = (): void => {
      key = this.prng.pick(this.keys);
      const bytes = this.prng.chance(LARGE_CHANCE) ? LARGE_BYTES : this.prng.below(600);
      value = `${key}:${this.sent++}:`.padEnd(bytes, '.');
      this.unknown.set(value, key);
      stream.write(encodeRequest(['SET', key, value, 'GET']));
    };
    const stream = network.connectStream(owner, via.settings.resp[0]?.address ?? '', {
      onData: (bytes) => {
        for (const reply of replies.push(bytes)) {
          if (reply.kind === 'bulk') {
            this.unknown.delete(value);
            this.check(key, reply.text);
            this.known.set(key, value);
            this.acknowledged++;
          } else assert.equal(reply.kind, 'error');
          loop.schedule(owner, reply.kind === 'error' ? RETRY_MS : pauseMs, send);
        }
      },
      onDrain: () => undefined,
      onClose: () => loop.kill(owner),
    });
    this.connection = { owner, stream };
    send();
  }

  stop(): void {
    if (this.connection === null) return;
    this.connection.stream.destroy();
    this.world.loop.kill(this.connection.owner);
    this.connection = null;
  }

  /** Throws unless the key may have this value now. */
  check(key: string, found: string | null): void {
    const known = this.known.get(key) ?? null;
    if (found === known) return;
    const isUnknownWrite = found !== null && this.unknown.get(found) === key;
    assert.ok(
      isUnknownWrite,
      `${key} is ${found?.slice(0, 30)}, but ${known?.slice(0, 30)} was acknowledged`,
    );
    this.unknown.delete(found);
    this.known.set(key, found);
  }
}
