/** The protocol of resumable connections, spoken by hand (docs/reference/resumable-connections.md). */
import { describe, expect, it } from 'vitest';

import { askRedis, show } from '../clients/resp-call.js';
import { encodeRequest, RespReplies } from '../clients/resp-replies.js';
import type { Machine } from '../world/cluster.js';
import { CacheWorld } from '../worlds/cache-world.js';
import { SessionClient } from './resumable-world.js';

/** Returns a function that sends commands, and waits for `count` replies or the end of the connection. */
function connect(world: CacheWorld, via: Machine): (commands: string[], count?: number) => string[] {
  const parser = new RespReplies();
  const replies: string[] = [];
  let isClosed = false;
  const stream = world.network.connectStream(world.loop.owner(), via.settings.resp[0]?.address ?? '', {
    onData: (bytes) => replies.push(...parser.push(bytes).map(show)),
    onDrain: () => undefined,
    onClose: () => (isClosed = true),
  });
  return (commands, count = commands.length) => {
    stream.write(Buffer.concat(commands.map((command) => encodeRequest(command.split(' ')))));
    world.until('replies', 30_000, () => (replies.length < count && !isClosed ? replies.join() : null));
    return replies.splice(0);
  };
}

describe('a resumable connection', () => {
  it.each([1, 4])('gets the original replies from another node, with %i shards', (shards) => {
    const world = new CacheWorld({ shards });
    const [first, second] = world.cluster.machines as [Machine, Machine];
    const commands = [
      'FLUSHDB',
      'INCR a',
      'RPUSH l x y z',
      'LPOP l',
      'LRANGE l 0 -1',
      'LMOVE l m LEFT LEFT',
      'DEL l',
      'MSETNX a 1 b 1 c 1',
      ...['MULTI', 'INCR a', 'INCR b', 'INCR c', 'DBSIZE', 'EXEC'],
      "EVAL return(redis.call('incr',KEYS[1])+redis.call('incr',KEYS[2])) 2 a b",
      'BLPOP m 0',
    ];
    const send = connect(world, first);
    const token = /resend (.*)]/.exec(send(['SESSION BEGIN', ...commands], 2)[1] ?? '')?.[1] ?? '';
    const replies = send(['SESSION CONTINUE', ...commands], commands.length);
    expect(replies.filter((reply) => reply !== 'QUEUED').join(' ')).toBe(
      'OK 1 3 x [y z] y 1 0 OK [2 1 1 4] 5 [m y]',
    );
    const begin = `SESSION BEGIN SENT ${commands.length} TOKEN ${token} ATTEMPT 2`;
    expect(connect(world, second)([begin, ...commands])).toEqual(['OK', ...replies]);
    expect(send([`SESSION ACK ${commands.length}`, 'INCR a'], 1)).toEqual([]);
    expect(connect(world, second)([begin, 'INCR a'])).toEqual([expect.stringMatching(/^OUTCOMEUNKNOWN/)]);
    expect(askRedis(world, second, ['MGET', 'a', 'b'])).toBe('[3 2]');
  });

  it('keeps idle times with NO-TOUCH, among writes and across shards', () => {
    const world = new CacheWorld({ shards: 4 });
    const client = new SessionClient(world, world.leaderOf(1)).begin();
    client.run('CLIENT NO-TOUCH on');
    for (const commands of [
      'GET a',
      'MGET a b c',
      'MULTI, GET a, GET b, EXEC',
      'MULTI, GET a, INCR b, EXEC',
      'MULTI, OBJECT IDLETIME a, EXEC',
      'MULTI, OBJECT IDLETIME a, OBJECT IDLETIME b, EXEC',
    ]) {
      client.run('MSET a 1 b 1', 'OBJECT IDLETIME a', 'TOUCH a');
      world.run(3000);
      client.send('SESSION RELEASE');
      const replies = client.run('INCR n', ...commands.split(', '), 'INCR n', 'OBJECT IDLETIME a');
      expect(replies.join(), commands).toMatch(/^(?!.*ERR).*,[2-4]$/);
    }
  });

  it.each(['RELEASE', 'CONTINUE'])('closes without an extra reply if %s finds a pending request', (name) => {
    const world = new CacheWorld({ shards: 1 });
    const send = connect(world, world.cluster.machines[0] as Machine);
    send(['SESSION BEGIN', 'INCR a']);
    expect(send(['SESSION CONTINUE', 'INCR a', `SESSION ${name}`, 'INCR a'])).toEqual(['1']);
  });
});
