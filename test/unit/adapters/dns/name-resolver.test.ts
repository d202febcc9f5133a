/** Which addresses a connection gets while lookups are slow or fail, with a simulated clock. */
import { afterEach, beforeEach, expect, it, vi } from 'vitest';
import type { Answer } from '../../../../src/adapters/dns/look-up.js';
import { NameResolver } from '../../../../src/adapters/dns/name-resolver.js';

let lookups: { answer(answer: Answer): void; signal: AbortSignal }[];
let warnings: string[];
let names: NameResolver;

beforeEach(() => {
  vi.useFakeTimers({ toFake: ['setTimeout', 'clearTimeout', 'setImmediate', 'performance'] });
  [lookups, warnings] = [[], []];
  names = new NameResolver(
    { warn: (event) => void warnings.push(event) },
    (_, signal) => new Promise((answer) => lookups.push({ answer, signal })),
  );
});
afterEach(() => void vi.useRealTimers());

/** Resolves `db`, whose lookup gets this answer at once. Returns the addresses, or the error's message. */
function resolveWith(answer: Answer): Promise<readonly string[] | string> {
  const resolved = names.resolve('db').catch((error: Error) => error.message);
  lookups.at(-1)?.answer(answer);
  return resolved;
}

/** Resolves `db`, whose lookup gets no answer for this long. Returns 'waiting' if the connection still waits. */
async function resolveFor(ms: number): Promise<readonly string[] | string> {
  const resolved = names.resolve('db');
  await vi.advanceTimersByTimeAsync(ms);
  return Promise.race([resolved, Promise.resolve('waiting')]);
}

it('looks a name up for each connection, and an IP address never', async () => {
  expect(await resolveWith(['10.0.0.1'])).toEqual(['10.0.0.1']);
  expect(await resolveWith(['10.0.0.2'])).toEqual(['10.0.0.2']);
  expect(await names.resolve('::1')).toEqual(['::1']);
  expect([lookups.length, names.problems(), warnings]).toEqual([2, [], []]);
});

it('uses the last known address during a slow lookup, and its answer afterward', async () => {
  await resolveWith(['10.0.0.1']);
  expect(await resolveFor(100)).toEqual(['10.0.0.1']);
  expect(await resolveFor(3000)).toEqual(['10.0.0.1']);
  expect(lookups.length).toBe(2);
  expect(names.isCurrent('db', '10.0.0.1')).toBe(false);
  const late = names.lateAnswer('db');
  lookups[1]?.answer(['10.0.0.2']);
  expect(await late).toEqual(['10.0.0.2']);
  expect(await resolveFor(100)).toEqual(['10.0.0.2']);
  expect(names.isCurrent('db', '10.0.0.2')).toBe(true);
  expect(names.problemOf('db')).toBe("DNS didn't answer for db within 1 s");
  expect(warnings).toEqual(['a DNS lookup is slow']);
});

it('keeps the address when DNS fails, but not when the name no longer exists', async () => {
  await resolveWith(['10.0.0.1']);
  for (const failure of ['no_answer', 'no_answer', 'failed'] as const)
    expect(await resolveWith(failure)).toEqual(['10.0.0.1']);
  expect(await resolveWith('not_found')).toBe('DNS has no address for db');
  expect(await resolveWith('no_answer')).toBe("DNS doesn't answer for db");
  expect(warnings.length).toBe(3);
});

it('stops reporting a problem after an answer, or once the name is no longer used', async () => {
  await resolveWith('failed');
  expect(names.problems()).toMatchObject([{ host: 'db', kind: 'failed' }]);
  await resolveWith(['10.0.0.1']);
  expect(names.problems()).toEqual([]);
  await resolveWith('failed');
  await vi.advanceTimersByTimeAsync(60_000);
  expect(names.problems()).toEqual([]);
});

it('waits for a first answer, unless the host connects meanwhile', async () => {
  expect(await resolveFor(5000)).toBe('waiting');
  const resolved = names.resolve('db');
  names.suggest('db', '::ffff:10.0.0.7');
  expect(await resolved).toEqual(['10.0.0.7']);
  expect(names.isCurrent('db', '10.0.0.7')).toBe(false);
  lookups[0]?.answer(['10.0.0.1']);
  expect(await names.lateAnswer('db')).toEqual(['10.0.0.1']);
});

it('leaves nothing running once it is canceled', async () => {
  const resolved = names.resolve('db');
  names.cancel();
  await expect(resolved).rejects.toMatchObject({ code: 'EAI_AGAIN' });
  expect([lookups[0]?.signal.aborted, vi.getTimerCount(), warnings]).toEqual([true, 0, []]);
});
