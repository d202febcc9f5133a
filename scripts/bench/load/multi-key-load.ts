/** A closed loop of requests with several keys, such as transactions. It runs in the suite's own process. */
import { once } from 'node:events';

import { Meter, type LoadResult, type Timing } from './meter.js';
import { openSocket } from './open-socket.js';
import { Random } from './random.js';
import { ReplyScanner } from './reply-scanner.js';

/** One command, or the commands from MULTI to EXEC. It counts as one operation. */
export type Request = readonly (readonly string[])[];

export interface MultiKeyLoad extends Timing {
  readonly address: string;
  readonly clients: number;
  /** A client sends this many requests, and waits for all replies. */
  readonly pipeline: number;
  /** Each request must have the same number of commands. */
  readonly draw: (random: Random) => Request;
}

function encode(args: readonly string[]): string {
  let text = `*${args.length}\r\n`;
  for (const word of args) text += `$${word.length}\r\n${word}\r\n`;
  return text;
}

/** Resolves when every request has its reply. */
export async function runMultiKeyLoad(load: MultiKeyLoad): Promise<LoadResult> {
  const meter = new Meter(load);
  const clients = Array.from({ length: load.clients }, (_, i) => runClient(load, meter, new Random(i)));
  await Promise.all([meter.run(), ...clients]);
  return meter.finish();
}

async function runClient(
  { address, pipeline, draw }: MultiKeyLoad,
  meter: Meter,
  random: Random,
): Promise<void> {
  const commandsPerRequest = draw(random).length;
  const socket = openSocket(address, '');
  let sentMs = 0;
  let missingReplies = 0;
  const send = (): void => {
    let text = '';
    for (let i = 0; i < pipeline; i++) for (const args of draw(random)) text += encode(args);
    missingReplies = pipeline * commandsPerRequest;
    sentMs = performance.now();
    socket.write(text, 'latin1');
  };
  const scanner = new ReplyScanner((error) => {
    missingReplies--;
    if (error !== null || missingReplies % commandsPerRequest === 0)
      meter.onReply(performance.now() - sentMs, error, false);
    if (missingReplies > 0) return;
    if (meter.isRunning) send();
    else socket.destroy();
  });
  socket.on('data', (bytes: Buffer) => scanner.feed(bytes));
  send();
  await once(socket, 'close');
  if (missingReplies > 0) throw new Error(`${address} closed the connection`);
}
