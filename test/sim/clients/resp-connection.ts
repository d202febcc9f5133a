/** A Redis connection that stays open, and receives invalidations. */
import type { ByteStream } from '../../../src/foundation/ports/index.js';
import type { PlainWorld } from '../worlds/plain-world.js';
import { show } from './resp-call.js';
import { encodeRequest, RespReplies, type RespReply } from './resp-replies.js';

/** Commands are words separated by spaces. */
export class Connection {
  onPush: (keys: RespReply | undefined) => void = () => undefined;
  onClose: () => void = () => undefined;
  isClosed = false;
  private readonly waiting: ((reply: RespReply) => void)[] = [];
  private readonly stream: ByteStream;

  constructor(
    private readonly world: PlainWorld,
    address: string,
  ) {
    const parser = new RespReplies();
    this.stream = world.network.connectStream(world.loop.owner(), address, {
      onData: (bytes) => {
        for (const reply of parser.push(bytes)) {
          const isMessage = reply.kind === 'push' || show(reply).startsWith('[message ');
          if (isMessage && 'items' in reply) this.onPush(reply.items.at(-1));
          else this.waiting.shift()?.(reply);
        }
      },
      onDrain: () => undefined,
      onClose: () => {
        this.isClosed = true;
        this.onClose();
      },
    });
  }

  /** Sends a pipeline. `done` gets the last reply. */
  send(commands: readonly string[], done: (reply: RespReply) => void = () => undefined): void {
    if (this.isClosed) return;
    this.waiting.push(...commands.map((_, i) => (i === commands.length - 1 ? done : () => undefined)));
    this.stream.write(Buffer.concat(commands.map((command) => encodeRequest(command.split(' ')))));
  }

  ask(...commands: string[]): string {
    let last: string | null = null;
    this.send(commands, (reply) => (last = show(reply)));
    this.world.stepUntil(commands.join(), 10_000, () => last !== null);
    return last ?? '';
  }

  close(): void {
    this.stream.destroy();
  }
}
