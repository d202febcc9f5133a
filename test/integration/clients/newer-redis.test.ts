/** Checks the reported Redis version, and the payloads of streams with newer features, against Redis 8.8. */
import { expect, it, type TestContext } from 'vitest';

import { Sandbox } from '../../../chaos/processes/process-cluster.js';
import { COMMANDS, REDIS_VERSION } from '../../../src/shard/kv/index.js';
import { RawClient } from '../../differential/raw-client.js';
import { readVersions } from '../../differential/redis-syntax.js';
import { ask, hasRedis, NO_REDIS, startRedis } from '../../differential/servers.js';
import { multibulk, RespHarness } from '../../unit/server/api/resp/resp-harness.js';

/** Modules are optional, and the commands of the other two groups operate Redis itself, as MIGRATE does. */
const IGNORED_GROUPS = ['module', 'server', 'cluster'];
const IGNORED_NAMES = ['migrate', 'pfdebug', 'pfselftest'];

const numberOf = (version: string): number =>
  version.split('.').reduce((sum, part) => 256 * sum + Number(part), 0);

function start(context: TestContext): Promise<number> {
  if (!hasRedis()) context.skip(NO_REDIS);
  const sandbox = new Sandbox();
  context.onTestFinished(() => sandbox.close());
  return startRedis(sandbox);
}

it('the reported version is the latest one whose data commands are all supported', async (context) => {
  const own = numberOf(REDIS_VERSION);
  const harness = new RespHarness();
  const script = "return redis.REDIS_VERSION .. ' ' .. redis.REDIS_VERSION_NUM";
  expect(harness.ask(harness.connect(), multibulk('EVAL', script, '0'))).toContain(`${REDIS_VERSION} ${own}`);
  const commands = [...(await ask(`127.0.0.1:${await start(context)}`, readVersions))]
    .filter(([name, { group }]) => !IGNORED_GROUPS.includes(group) && !IGNORED_NAMES.includes(name))
    .map(([name, { since }]) => ({ name, since: numberOf(since) }));
  const missing = commands.filter(({ name }) => !COMMANDS.some((command) => command.name === name));
  expect(missing.filter(({ since }) => since <= own).map(({ name }) => name)).toEqual([]);
  const firstIncomplete = Math.min(...missing.map(({ since }) => since));
  expect(Math.max(...commands.map(({ since }) => since).filter((since) => since < firstIncomplete))).toBe(
    own,
  );
});

const FILL = `XADD s 1 f v; XADD s 2 f v; XADD s 9000000000000 f v; XGROUP CREATE s g 0; XGROUP CREATE s h 0
  XREADGROUP GROUP g a STREAMS s >; XREADGROUP GROUP h b STREAMS s >; XREADGROUP GROUP h inactive STREAMS s >`;
const PRODUCERS =
  'XCFGSET s IDMP-MAXSIZE 7; XADD s IDMP p b * f v; XADD s IDMP p a * f v; XADD s IDMP q a * f v';
const RELEASES = 'XNACK s g FATAL IDS 1 9000000000000; XNACK s g FAIL IDS 1 1';

it.for([PRODUCERS, RELEASES, `${PRODUCERS}; ${RELEASES}`])(
  'a stream goes from Redis to Quorate and back unchanged after %s',
  async (changes, context) => {
    const redis = await RawClient.connect(await start(context));
    const dump = async (key: string): Promise<string> => (await redis.ask([['DUMP', key]]))[0] ?? '';
    const restore = (key: string, reply: string): string[] => [
      'RESTORE',
      key,
      '0',
      reply.slice(reply.indexOf('\n') + 1, -2),
    ];
    await redis.ask(`MULTI; ${FILL}; ${changes}; EXEC`.split(/[;\n]\s*/).map((line) => line.split(' ')));
    const harness = new RespHarness();
    const client = harness.connect();
    expect(harness.ask(client, multibulk(...restore('s', await dump('s'))))).toBe('+OK\r\n');
    expect(await redis.ask([restore('back', harness.ask(client, multibulk('DUMP', 's')))])).toEqual([
      '+OK\r\n',
    ]);
    const [original, copy] = [await describe('s'), await describe('back')];
    redis.close();
    expect(copy).toEqual(original);

    async function describe(key: string): Promise<string[]> {
      const lines = [
        `XINFO STREAM ${key} FULL`,
        `XADD ${key} IDMP p a * f v`,
        `XREADGROUP GROUP g c CLAIM 1000000 STREAMS ${key} >`,
      ];
      const [info = '', id = '', claimed = ''] = await redis.ask(lines.map((line) => line.split(' ')));
      return [info, id, String(claimed.match(/\d+-\d/g))];
    }
  },
);
