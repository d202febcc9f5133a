/** Collections in every encoding of RDB: the commands that make them, and what real servers dumped (test/data/rdb). */
import { readFileSync } from 'node:fs';

const linesOf = (name: string): string[] => readFileSync(`test/data/rdb/${name}`, 'utf8').trim().split('\n');

/** With the placeholders expanded as make-payloads.sh does. */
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
