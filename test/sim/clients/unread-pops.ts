/** A client that pops elements and reads none of the replies, so that its pops stay unacknowledged. */
import type { PlainWorld } from '../worlds/plain-world.js';
import { encodeRequest } from './resp-replies.js';

/** An element that is too large for the socket buffer, so its reply blocks all later ones. */
export const UNREAD = 'x'.repeat(400_000);

/** The first command must pop `UNREAD`. Destroying the connection requeues the elements. */
export function popWithoutReading(
  world: PlainWorld,
  commands: readonly string[][],
): { destroy(): void; resume(): void } {
  const address = world.cluster.machines[0]?.settings.resp[0]?.address ?? '';
  const stream = world.network.connectStream(world.loop.owner(), address, {
    onData: () => undefined,
    onDrain: () => undefined,
    onClose: () => undefined,
  });
  stream.pause();
  stream.write(Buffer.concat(commands.map(encodeRequest)));
  world.run(500);
  return stream;
}
