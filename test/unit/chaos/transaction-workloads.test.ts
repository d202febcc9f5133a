/** The cross-shard workloads that chaos runs share with the simulator, with scripted outcomes. */
import { expect, test } from 'vitest';

import { Prng } from '../../../src/foundation/base/index.js';
import { ReplyError, type Reply } from '../../../chaos/clients/resp-client.js';
import { createLedgers } from '../../../chaos/verdict/check-bank.js';
import { ListAppendWorkload } from '../../../chaos/workloads/list-append.js';
import {
  describeRequest,
  RequestKinds,
  TransactionViolation,
  watchAndChange,
  type Outcome,
  type Request,
  type Round,
} from '../../../chaos/workloads/workload.js';

const ROUNDS = 300;
const FAILED: Outcome = { status: 'fail', atNs: 1 };
const ok = (reply: Reply): Outcome => ({ status: 'ok', reply, atNs: 1 });

function play<T>(round: Round<T>, outcomeOf: (request: Request) => Outcome): T {
  let step = round.next([]);
  while (step.done !== true) step = round.next(step.value.map(outcomeOf));
  return step.value;
}

test('an audit with a wrong total throws, and a failed audit returns false', () => {
  const [bank] = createLedgers()[0]!;
  const audit = (outcome: Outcome): boolean => play(bank.audit(), () => outcome);
  expect(audit(ok(bank.reads.map(() => '1000')))).toBe(true);
  expect(audit(FAILED)).toBe(false);
  expect(() => audit(ok(bank.reads.map(() => '999')))).toThrow(TransactionViolation);
});

test('a watched change writes only after both WATCH and MGET succeed, and fails if EXEC aborts', () => {
  const run = (...outcomes: Outcome[]): [string, string | undefined] => {
    const sent: string[] = [];
    const round = watchAndChange(['k'], ([value]) => [['k', `${value}!`]]);
    const { status } = play(round, (request) => outcomes[sent.push(describeRequest(request)) - 1]!);
    return [status, sent.at(-1)];
  };
  const write = 'MULTI; MSET k v!; EXEC';
  expect(run(ok('OK'), ok(['v']), ok(['OK']))).toEqual(['ok', write]);
  expect(run(ok('OK'), ok(['v']), ok(null))).toEqual(['fail', write]);
  expect(run(ok('OK'), ok(['v']), { status: 'unknown', atNs: 1 })).toEqual(['unknown', write]);
  expect(run(FAILED, ok(['v']), ok('OK'))).toEqual(['fail', 'UNWATCH']);
  expect(run(ok('OK'), FAILED, ok('OK'))).toEqual(['fail', 'UNWATCH']);
});

test('a kind of request that never succeeds is counted as 0, and an omitted kind is never sent', () => {
  const kinds = new RequestKinds(['SDK LMOVE']);
  const [, tokens] = createLedgers(kinds)[0]!;
  const prng = new Prng(1);
  for (let i = 0; i < ROUNDS; i++)
    play(tokens.round(prng), (request) => {
      const text = describeRequest(request);
      expect(text).not.toMatch(/^SDK/);
      if (text.startsWith('RENAME')) return ok(new ReplyError('ERR no such key'));
      return text.startsWith('SMOVE') ? ok(1) : FAILED;
    });
  expect(kinds.acknowledged.get('RENAMENX')).toBe(0);
  expect([...kinds.acknowledged].filter(([, count]) => count > 0).map(([kind]) => kind)).toEqual(['SMOVE']);
});

test('a pipeline orders only its Redis requests that have a key in common', () => {
  const workload = new ListAppendWorkload({
    nowNs: () => 0,
    kinds: new RequestKinds(),
    keyOf: (number) => `{${number}}`,
    activeKeys: { lists: 2, strings: 3 },
    appendsPerKey: 10,
    elementOf: (_, n) => String(n),
  });
  const prng = new Prng(1);
  for (let i = 0; i < ROUNDS; i++) play(workload.round(prng), () => FAILED);
  const { history } = workload;
  const pairs = history.flatMap((later) => (later.after ?? []).map((i) => [history[i]!, later] as const));
  expect(history.some(({ label }) => label?.startsWith('SDK'))).toBe(true);
  expect(pairs.length).toBeGreaterThan(0);
  for (const [earlier, later] of pairs) {
    expect(`${earlier.label} ${later.label}`).not.toContain('SDK');
    expect(earlier.steps.some((a) => later.steps.some((b) => a.key === b.key))).toBe(true);
  }
});
