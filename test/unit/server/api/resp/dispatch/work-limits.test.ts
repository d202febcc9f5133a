/** No command, and no pipeline of commands, does unbounded work in one turn. */
import { describe, expect, it } from 'vitest';
import { TURN_WORK_MS } from '../../../../../../src/server/api/stream-flow-control.js';
import { COMMANDS, DATA_ARGUMENTS_MAX, NAMES_MAX } from '../../../../../../src/shard/kv/index.js';
import { multibulk, RespHarness } from '../resp-harness.js';

/** A command with these words, followed by `count` times `last`. */
function repeated(words: string, count: number, last = 'x'): string {
  const first = words.split(' ');
  const bulk = (word: string): string => `$${word.length}\r\n${word}\r\n`;
  return `*${first.length + count}\r\n${first.map(bulk).join('')}${bulk(last).repeat(count)}`;
}

function ask(sent: string): string {
  const harness = new RespHarness();
  return harness.ask(harness.connect(), sent);
}

describe('a command', () => {
  it('is rejected with too many arguments, whichever command it is', () => {
    const harness = new RespHarness();
    const client = harness.connect();
    for (const { name } of COMMANDS.filter(
      ({ arity, subcommands }) => arity < 0 && subcommands.length === 0,
    )) {
      expect(harness.ask(client, repeated(name, DATA_ARGUMENTS_MAX, ''))).toContain(
        `-ERR too many arguments for '${name}' command`,
      );
    }
    expect(harness.gateway.submitted).toBe(0);
  });

  it.each([
    ['CONFIG GET', 1024],
    ['COMMAND INFO', 1024],
    ['CLIENT KILL', 1024],
    ['ACL DELUSER', 1024],
    ['SCRIPT EXISTS', 16_384],
    ['PUBSUB NUMSUB', 16_384],
  ])('like %s has at most %i arguments', (words, countMax) => {
    expect(ask(repeated(words, countMax - 1))).toMatch(`command: the limit is ${countMax}\r\n`);
    expect(ask(repeated(words, countMax - 2))).not.toMatch('too many arguments');
  });

  it('has fewer keys if they are tracked', () => {
    expect(ask(`CLIENT TRACKING on\r\n${repeated('MGET', 20_000)}`)).toMatch('the limit is 16384');
    expect(ask(`CLIENT TRACKING on\r\n${repeated('MGET', 2000, 'k'.repeat(1000))}`)).toMatch('too long');
  });

  it.each(['MGET', 'DEL', 'SUBSCRIBE', 'EVAL return 100'])('like %s has a limited size of names', (words) => {
    expect(ask(repeated(words, 100, 'k'.repeat(60_000)))).toMatch(
      /^-ERR the keys or channels of this command are too long/,
    );
  });

  it('may have 100,000 keys, and values of more bytes than its keys may have', () => {
    expect(ask(repeated('MSET', 200_000))).toBe('+OK\r\n');
    expect(ask(repeated('DEL', NAMES_MAX))).toBe(':0\r\n');
    expect(ask(repeated('DEL', NAMES_MAX + 1))).toMatch(/^-ERR too many keys/);
    expect(ask(multibulk('MSET', 'a', 'v'.repeat(6_000_000)))).toBe('+OK\r\n');
    expect(ask(multibulk('PUBLISH', 'a', 'v'.repeat(6_000_000)))).toBe(':0\r\n');
  });

  it('aborts the following transaction if it is a WATCH of too many keys', () => {
    expect(ask(`${repeated('WATCH', NAMES_MAX + 1)}MULTI\r\nSET a 1\r\nEXEC\r\n`)).toMatch(
      /\+QUEUED\r\n-EXECABORT /,
    );
  });

  it('is rejected if its patterns take too much work', () => {
    expect(ask(repeated('CONFIG GET', 1000, `*[${'#'.repeat(120)}]*`))).toMatch(
      /^-ERR matching these patterns takes too much work/,
    );
  });

  it('is rejected if its ACL check takes too much work, the same way each time and also in a script', () => {
    const harness = new RespHarness();
    const client = harness.connect();
    const rules = Array.from({ length: 10 }, (_, i) => `~*${'a'.repeat(240)}${i}*`);
    harness.askAndWait(client, multibulk('ACL', 'SETUSER', 'app', 'on', 'nopass', '+@all', ...rules, '~*a'));
    expect(harness.askAndWait(client, 'AUTH app x\r\n')).toBe('+OK\r\n');
    const script = "local k = string.rep('a', 60000) return redis.call('EXISTS', k, k)";
    for (let i = 0; i < 2; i++) {
      expect(harness.ask(client, repeated('EXISTS', 2, 'a'.repeat(60_000)))).toMatch(
        /^-ERR .* ACL patterns takes too much work/,
      );
      expect(harness.ask(client, multibulk('EVAL', script, '0'))).toMatch(
        /^-ERR .* No permissions to access a key/,
      );
      expect(harness.ask(client, 'EXISTS a\r\n')).toBe(':0\r\n');
    }
  });
});

describe('small but slow commands', () => {
  it.each([
    ['a pipeline', 'CONFIG GET x\r\n'.repeat(20)],
    ['a transaction', `MULTI\r\n${'CONFIG GET x\r\n'.repeat(20)}EXEC\r\n`],
  ])('are spread over turns in %s', (_name, sent) => {
    const harness = new RespHarness();
    const client = harness.connect();
    let calls = 0;
    harness.node.config = () => {
      calls++;
      harness.time.mono += TURN_WORK_MS / 2;
      return [];
    };
    harness.send(client, sent);
    do {
      expect(calls).toBeLessThanOrEqual(2);
      calls = 0;
    } while (harness.time.runTurn());
    expect(client.text.match(/\*0\r\n/g)).toHaveLength(20);
  });
});
