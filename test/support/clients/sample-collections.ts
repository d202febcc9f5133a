/**
 * Sample collections in every RDB encoding: the commands that create them, and their dumps from real servers
 * (test/data/rdb).
 */
import { readFileSync } from 'node:fs';

const linesOf = (name: string): string[] => readFileSync(`test/data/rdb/${name}`, 'utf8').trim().split('\n');

/** The commands, with their placeholders expanded in the same way as in make-payloads.sh. */
export const SAMPLE_COMMANDS: readonly string[][] = linesOf('collections.txt').map((line) =>
  line
    .replace(/TEXT_(\d+)/g, (_, count: string) => 'x'.repeat(Number(count)))
    .replace(/WORDS_(\d+)/g, (_, count: string) =>
      Array.from({ length: Number(count) }, (_, i) => `w${i + 1}`).join(' '),
    )
    .split(' '),
);

export function payloadsOf(server: string): [key: string, payload: Buffer][] {
  return linesOf(`${server}.payloads`).map((line) => {
    const [key = '', base64 = ''] = line.split(' ');
    return [key, Buffer.from(base64, 'base64')];
  });
}
