/** Sends INCRs for one key over one connection in a closed loop, and records the replies and latencies. */
import type { ByteStream } from '../../../src/foundation/ports/index.js';
import type { PlainWorld } from '../worlds/plain-world.js';
import { encodeRequest, RespReplies } from './resp-replies.js';

export class IncrementingWriter {
  worstMs = 0;
  readonly replies: number[] = [];
  readonly errors: string[] = [];
  private lastMs = 0;
  private readonly stream: ByteStream;

  /** `restMs` returns the pause before the next request. It doesn't count toward `worstMs`. */
  constructor(world: PlainWorld, address: string, key: string, restMs = (): number => 0) {
    const request = encodeRequest(['INCR', key]);
    const replies = new RespReplies();
    const { loop } = world;
    const owner = loop.owner();
    const send = (): void => {
      this.lastMs = loop.now();
      this.stream.write(request);
    };
    this.stream = world.network.connectStream(owner, address, {
      onData: (bytes) => {
        for (const reply of replies.push(bytes)) {
          if (reply.kind === 'int') this.replies.push(reply.value);
          else this.errors.push(JSON.stringify(reply));
          if (this.lastMs > 0) this.worstMs = Math.max(this.worstMs, loop.now() - this.lastMs);
          const pauseMs = restMs();
          if (pauseMs === 0) send();
          else loop.schedule(owner, pauseMs, send);
        }
      },
      onDrain: () => undefined,
      onClose: () => this.errors.push('closed'),
    });
    this.stream.write(request);
  }

  /** Stops even if a request is in flight. */
  stop(): void {
    this.stream.destroy();
  }
}
