/** Sends commands while simulated time passes, and returns the replies as redis-cli shows them. */
import type { PlainWorld } from '../worlds/plain-world.js';
import { encodeRequest, RespReplies, type RespReply } from './resp-replies.js';
import type { Machine } from '../world/cluster.js';

const REPLY_MS_MAX = 30_000;

export function askRedis(world: PlainWorld, via: Machine, words: readonly string[]): string {
  return sendRedis(world, via, [words])()[0] as string;
}

/** Sends commands over one new connection to the node's listener with this index. The returned function waits for their replies. */
export function sendRedis(
  world: PlainWorld,
  via: Machine,
  commands: readonly (readonly string[])[],
  listener = 0,
): () => string[] {
  const replies = sendForReplies(world, via, commands, listener);
  return () => replies().map(show);
}

/** Like `sendRedis`, but returns the parsed replies. */
export function sendForReplies(
  world: PlainWorld,
  via: Machine,
  commands: readonly (readonly string[])[],
  listener = 0,
): () => RespReply[] {
  const replies = new RespReplies();
  const responses: RespReply[] = [];
  const stream = world.network.connectStream(world.loop.owner(), via.settings.resp[listener]?.address ?? '', {
    onData: (bytes) => responses.push(...replies.push(bytes)),
    onDrain: () => undefined,
    onClose: () => undefined,
  });
  stream.write(Buffer.concat(commands.map(encodeRequest)));
  return () => {
    const what = commands[0]?.join(' ') ?? '';
    world.until(what, REPLY_MS_MAX, () => (responses.length < commands.length ? 'no answer' : null));
    stream.destroy();
    return responses;
  };
}

export function show(reply: RespReply): string {
  if (reply.kind === 'array' || reply.kind === 'push') return `[${reply.items.map(show).join(' ')}]`;
  return reply.kind === 'int' ? String(reply.value) : (reply.text ?? '(nil)');
}
