/** A cluster whose clients speak the protocol of resumable connections by hand. */
import assert from 'node:assert/strict';

import { copyBytes, must } from '../../../src/foundation/base/index.js';
import type { Host } from '../../../src/replication/host/index.js';
import { hasTag } from '../../../src/shard/protocol/index.js';
import { submitTo } from '../faults/late-commands.js';
import type { ShardLimits } from '../../../src/shard/kv/state/shard-state.js';
import type { Machine } from '../world/cluster.js';
import { CacheWorld } from '../worlds/cache-world.js';
import { nodeUnderTest } from '../worlds/node-under-test.js';
import type { PlainWorld } from '../worlds/plain-world.js';
import { ScriptedClient } from '../worlds/proxy-world.js';

export class ResumableWorld extends CacheWorld {
  constructor(
    shards: number,
    seed: number,
    limits: Partial<ShardLimits> = {},
    outputBytesMax?: number,
    nodes = 3,
  ) {
    const output =
      outputBytesMax === undefined ? {} : { outputBytesMax, outputSoftBytesMax: outputBytesMax / 4 };
    super({
      shards,
      seed,
      nodes,
      checkpointEntries: 100,
      requestTimeoutMs: 5000,
      createNode: (ports, settings, onRaft, onKv, options) =>
        nodeUnderTest(null)(ports, { ...settings, limits: { ...settings.limits, ...output } }, onRaft, onKv, {
          ...options,
          limits,
        }),
    });
  }

  /** The leader of shard 1, and then the other nodes. */
  get nodes(): [Machine, Machine, Machine] {
    const leader = this.leaderOf(1);
    return [leader, ...(this.cluster.machines.filter((each) => each !== leader) as [Machine, Machine])];
  }
}

/**
 * Intercepts the next command with a tag that reaches the shard's leader, whose node never gets a response. Returns a
 * function that lets the command run.
 */
export function holdNextCommand(world: PlainWorld, shard: number): () => void {
  const { clusterNode } = world.leaderOf(shard).life?.node as unknown as { clusterNode: { host: Host } };
  const replica = must(clusterNode.host.replica(shard), 'replica');
  const submit = replica.submitWrite.bind(replica);
  let held: Uint8Array | null = null;
  replica.submitWrite = (command, start, end, ...rest) => {
    if (held === null && hasTag(command, start)) held = copyBytes(command, start, end);
    else submit(command, start, end, ...rest);
  };
  return () => {
    submitTo(world, shard, must(held, 'held command'));
    world.run(200);
  };
}

/** One connection of a session. It acknowledges nothing, unless it follows a resend request. */
export class SessionClient extends ScriptedClient {
  token = '';

  constructor(
    private readonly inWorld: PlainWorld,
    via: Machine,
  ) {
    super(inWorld, via.settings.resp[0]?.address ?? '');
  }

  /** Gets a session, without running any command in it. */
  begin(): this {
    assert.deepEqual(this.exchange('SESSION BEGIN', 'DEL discarded'), ['OK']);
    this.proceed();
    return this;
  }

  resume(token: string, attempt = 2, options = 'RECEIVED 0'): this {
    this.token = token;
    assert.deepEqual(this.exchange(`SESSION BEGIN TOKEN ${token} ATTEMPT ${attempt} ${options}`), ['OK']);
    return this;
  }

  /** Returns the replies that precede a resend request or the end of the connection. */
  exchange(...commands: string[]): string[] {
    this.send(...commands);
    this.inWorld.stepUntil(
      'replies',
      30_000,
      () => this.replies.length >= commands.length || this.pushes.length > 0 || this.isClosed,
    );
    return this.replies.splice(0);
  }

  /** Like `exchange`, but follows resend requests. */
  run(...commands: string[]): string[] {
    const replies = this.exchange(...commands);
    if (this.pushes.length === 0) return replies;
    this.proceed();
    return [...replies, ...this.run(...commands.slice(replies.length))];
  }

  /** Like `run`, but acknowledges each reply when it arrives, after `delayMs`. The first command must have the number 1. */
  runAcknowledging(commands: readonly string[], delayMs = 0): string[] {
    const { inWorld, replies, pushes } = this;
    this.send(...commands);
    inWorld.run(delayMs);
    for (let acknowledged = 0; acknowledged < commands.length;) {
      for (let waitedMs = 0; replies.length === acknowledged && pushes.length === 0; waitedMs += 10) {
        assert.ok(!this.isClosed && waitedMs < 30_000, `command ${acknowledged + 1} got no reply`);
        inWorld.run(10);
      }
      assert.ok(!this.isClosed, 'the node closed the connection');
      this.send(`SESSION ACK ${(acknowledged = replies.length)}`);
      if (pushes.length === 0) continue;
      this.proceed();
      this.send(...commands.slice(acknowledged));
    }
    return replies.splice(0);
  }

  /** Answers a resend request. */
  proceed(): void {
    this.token = /resend (.*)]/.exec(this.pushes.shift() ?? '')?.[1] ?? assert.fail('no resend request');
    this.send('SESSION CONTINUE');
  }
}
