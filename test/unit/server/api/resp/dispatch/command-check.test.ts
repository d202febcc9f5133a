/**
 * Commands that were meant for another user or for a rejected transaction never run. Uses pipelines as clients send
 * them.
 */
import { describe, expect, it, onTestFinished } from 'vitest';
import { commandNamed } from '../../../../../../src/shard/kv/index.js';
import { multibulk, RespHarness } from '../resp-harness.js';

const NOT_RUN =
  "-ERR 'incr' is not available until the cluster upgrade is finished (quorate upgrade finish)\r\n";
const ABORTED = '-EXECABORT Transaction discarded because of previous errors.\r\n';

describe('a rejected transaction applies nothing, and each command gets one reply', () => {
  it('with a command that is newer than the cluster version', () => {
    const { harness, client } = connected();
    const incr = commandNamed('incr');
    const { clusterVersion } = incr;
    Object.assign(incr, { clusterVersion: harness.clusterVersion + 1 });
    onTestFinished(() => void Object.assign(incr, { clusterVersion }));
    const sent = multibulk('MULTI') + multibulk('INCR', 'n') + multibulk('EXEC') + multibulk('GET', 'n');
    expect(harness.ask(client, sent)).toBe(`+OK\r\n${NOT_RUN}${ABORTED}$-1\r\n`);
    expect(harness.gateway.submitted).toBe(1);
    expect(harness.ask(client, multibulk('EVAL', "return redis.call('incr', 'n')", '0'))).toMatch(
      /^-ERR command 'incr' is a Redis command that Quorate does not support/,
    );
  });

  it.each([['NOSUCH'], ['GET'], ['VREM', 'h', 'a']])('with the command %s', (...words) => {
    const { harness, client } = connected();
    const queued = multibulk('SET', 'a', '1') + multibulk(...words) + multibulk('FLUSHALL');
    const replies = harness.ask(client, multibulk('MULTI') + queued + multibulk('EXEC')).split('\r\n');
    expect(replies).toHaveLength(6);
    expect(replies[2]).toMatch(/^-ERR /);
    expect(`${replies[4]}\r\n`).toBe(ABORTED);
    expect([harness.gateway.submitted, harness.ask(client, multibulk('GET', 'a'))]).toEqual([0, '$-1\r\n']);
  });
});

describe('commands that were meant for another user do not run', () => {
  it.each(['AUTH bob secret', 'HELLO 3 AUTH bob secret', 'AUTH Default secret'])('%s', (login) => {
    const { harness, client: admin } = connected();
    harness.askAndWait(admin, 'CONFIG SET requirepass any\r\n');
    const client = harness.connect();
    expect(harness.askAndWait(client, `${login}\r\nINCR n\r\nPING\r\n`)).toBe(
      '-WRONGPASS invalid username-password pair or user is disabled.\r\n-NOAUTH Authentication required.\r\n-NOAUTH Authentication required.\r\n',
    );
    expect(harness.ask(client, 'SELECT 0\r\nINCR n\r\n')).toBe(
      '-NOAUTH Authentication required.\r\n'.repeat(2),
    );
    expect(harness.askAndWait(client, 'AUTH default any\r\nINCR n\r\n')).toBe('+OK\r\n:1\r\n');
  });

  it('any password is accepted for the user "default", as in Redis', () => {
    const { harness, client } = connected();
    expect(harness.ask(client, 'HELLO 3 AUTH default secret SETNAME me\r\n')).toMatch(/^%7\r\n/);
    expect(harness.ask(client, 'AUTH default other\r\nCLIENT GETNAME\r\nGET k\r\n')).toBe(
      '+OK\r\n$2\r\nme\r\n_\r\n',
    );
  });

  it('a password without a username is rejected with a message that clients treat as a warning', () => {
    const { harness, client } = connected();
    expect(harness.ask(client, 'AUTH secret\r\nGET k\r\n')).toMatch(
      /^-ERR AUTH <password> called without any password configured for the default user\..*\r\n\$-1\r\n$/,
    );
  });
});

function connected(): { harness: RespHarness; client: ReturnType<RespHarness['connect']> } {
  const harness = new RespHarness();
  return { harness, client: harness.connect() };
}
