/** The error table in docs/reference/grpc.md and the proto's enum match foundation/base/errors/index.ts. */
import { readFileSync } from 'node:fs';
import { expect, it } from 'vitest';

import { ERROR_REASONS, type ErrorReason } from '../../../../../src/foundation/base/index.js';
import { FAILURE_TEXTS } from '../../../../../src/shard/protocol/index.js';

const REASONS = (Object.keys(ERROR_REASONS) as ErrorReason[]).sort(
  (a, b) => ERROR_REASONS[a].number - ERROR_REASONS[b].number,
);

it('docs/reference/grpc.md lists every reason with its status, word, class and certainty', () => {
  const rows = readFileSync('docs/reference/grpc.md', 'utf8')
    .split('\n')
    .filter((line) => /^\| \d+ \| `[A-Z_]+` \|/.test(line))
    .map((line) => line.replace(/\s+/g, ' '));
  const expected = REASONS.map((reason) => {
    const { number, grpc, resp, retry, definite } = ERROR_REASONS[reason];
    return `| ${number} | \`${reason}\` | \`${grpc}\` | \`${resp}\` | \`${retry}\` | ${definite ? 'yes' : 'no'} |`;
  });
  expect(rows).toEqual(expected);
});

it("the proto's Reason enum has exactly these reasons, with their numbers", () => {
  const text = readFileSync('proto/quorate/v1/cache.proto', 'utf8');
  const body = /enum Reason \{([^}]*)\}/.exec(text)?.[1] ?? '';
  const values = [...body.matchAll(/REASON_(\w+) = (\d+);/g)].map(([, name, number]) => [
    name,
    Number(number),
  ]);
  expect(values).toEqual([['NONE', 0], ...REASONS.map((reason) => [reason, ERROR_REASONS[reason].number])]);
});

it("a reason's RESP word is the first word of its RESP text", () => {
  for (const reason of REASONS) expect(FAILURE_TEXTS[reason].split(' ')[0]).toBe(ERROR_REASONS[reason].resp);
});
