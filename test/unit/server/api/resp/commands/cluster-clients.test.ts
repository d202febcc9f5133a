/**
 * Behind a shared address, one program's connections reach different nodes. The program must still see a single server.
 */
import { describe, expect, it } from 'vitest';
import { HarnessCluster, newsOf } from '../pubsub/harness-cluster.js';
import type { FakeStream } from '../resp-harness.js';

/** A client at each of three nodes, named c1 to c3. */
function connected() {
  const w = new HarnessCluster(3);
  const clients = [1, 2, 3].map((node) => {
    const client = w.connect(node);
    client.remoteAddress = `10.0.0.${node}:50000`;
    w.ask(node, client, `CLIENT SETNAME c${node}\r\n`);
    return client;
  }) as [FakeStream, FakeStream, FakeStream];
  const ask = (node: number, command: string): string =>
    w.ask(node, clients[node - 1] as FakeStream, `${command}\r\n`);
  const idAt = (node: number): number => Number(ask(node, 'CLIENT ID').slice(1));
  return { w, clients, ask, idAt };
}

const namesIn = (list: string): string[] => [...list.matchAll(/ name=(\w*)/g)].map(([, name = '']) => name);

describe('CLIENT on a forward listener', () => {
  it('gives ids that are unique in the cluster', () => {
    expect([1, 2, 3].map(connected().idAt)).toEqual([1, 10_000_000_001, 20_000_000_001]);
  });

  it('lists the clients of all nodes, even with filters and in a transaction', () => {
    const { ask, idAt } = connected();
    expect(namesIn(ask(2, 'CLIENT LIST'))).toEqual(['c1', 'c2', 'c3']);
    expect(namesIn(ask(2, `CLIENT LIST ID ${idAt(3)} ${idAt(1)}`))).toEqual(['c1', 'c3']);
    ask(3, 'SUBSCRIBE c');
    expect(namesIn(ask(1, 'MULTI\r\nCLIENT LIST TYPE pubsub\r\nEXEC'))).toEqual(['c3']);
  });

  it('kills clients of other nodes', () => {
    const { ask, idAt, clients } = connected();
    expect(ask(1, `CLIENT KILL ID ${idAt(2)}`)).toBe(':1\r\n');
    expect(clients.map(({ destroyed }) => destroyed)).toEqual([false, true, false]);
    expect(ask(1, 'CLIENT KILL 10.0.0.2:50000')).toBe('-ERR No such client\r\n');
    expect(ask(1, 'CLIENT KILL USER default SKIPME no\r\nPING')).toBe(':2\r\n');
    expect([clients[0].ended, clients[2].destroyed]).toEqual([true, true]);
  });

  it('pauses and unpauses all nodes', () => {
    const { ask, clients } = connected();
    expect(ask(1, 'CLIENT PAUSE 60000 WRITE')).toBe('+OK\r\n');
    const news = newsOf(clients[1]);
    expect(ask(2, 'INCR n')).toBe('');
    expect(ask(3, 'CLIENT UNPAUSE')).toBe('+OK\r\n');
    expect(news()).toBe(':1\r\n');
  });

  it('does not claim success for a node that does not answer, and omits it from a list only if it is down', () => {
    const { w, clients } = connected();
    const askUnheard = (command: string): string => {
      const news = newsOf(clients[0]);
      w.node(1).send(clients[0], `${command}\r\n`);
      w.buses.drop();
      w.advance(6_000);
      return news();
    };
    expect(askUnheard('CLIENT KILL TYPE normal')).toMatch(/^-OUTCOMEUNKNOWN /);
    expect(askUnheard('CLIENT LIST')).toMatch(/^-TRYAGAIN /);
    const news = newsOf(clients[0]);
    w.node(1).send(clients[0], 'CLIENT LIST\r\n');
    w.buses.cut(3);
    w.settle();
    expect(namesIn(news())).toEqual(['c1', 'c2']);
  });

  it('lists very many clients over several turns', () => {
    const w = new HarnessCluster(1, { connectionsMax: 3_000 });
    const [client] = Array.from({ length: 3_000 }, () => w.connect(1)) as [FakeStream];
    w.node(1).send(client, 'CLIENT LIST\r\n');
    w.node(1).time.runTurn();
    expect(client.text).toBe('');
    w.settle();
    expect(namesIn(client.text)).toHaveLength(3_000);
  });
});

it('CLIENT on a moved listener covers one node', () => {
  const { w } = connected();
  const client = w.node(2).connect(true, 'moved');
  expect(namesIn(w.ask(2, client, 'CLIENT LIST\r\n'))).toEqual(['c2', '']);
  expect(w.ask(2, client, 'CLIENT KILL TYPE normal\r\n')).toBe(':1\r\n');
});

it('MONITOR shows the commands of all nodes, and on a moved listener those of one', () => {
  const { w, ask, clients } = connected();
  const moved = w.node(1).connect(true, 'moved');
  w.ask(1, moved, 'MONITOR\r\n');
  expect(ask(1, 'MONITOR')).toBe('+OK\r\n');
  const news = newsOf(clients[0]);
  ask(2, 'ECHO a');
  expect([news(), moved.text]).toEqual(['+1700000005.000000 [0 10.0.0.2:50000] "ECHO" "a"\r\n', '+OK\r\n']);
  clients[0].closed();
  w.settle();
  const sentCount = w.buses.sent.length;
  ask(2, 'ECHO b');
  expect(w.buses.sent).toHaveLength(sentCount);
});

it('MONITOR is in the audit trail as soon as the other nodes are notified', () => {
  const { w, ask } = connected();
  expect(ask(1, 'MONITOR')).toBe('+OK\r\n');
  w.advance(1_000);
  expect(w.node(1).auditFiles.lines.admin).toMatchObject([{ action: 'monitor', result: 'ok' }]);
});

describe('CLIENT TRACKING with REDIRECT to a client of another node', () => {
  const message = (keys: string): string => `*3\r\n$7\r\nmessage\r\n$20\r\n__redis__:invalidate\r\n${keys}`;

  /** Node 2's client has read `a`, and redirects to node 3's client. */
  function redirected() {
    const cluster = connected();
    const { ask, idAt, clients } = cluster;
    const id = idAt(3);
    ask(3, 'SUBSCRIBE __redis__:invalidate');
    ask(2, 'HELLO 3');
    expect(ask(2, `CLIENT TRACKING on REDIRECT ${id}\r\nGET a`)).toBe('+OK\r\n_\r\n');
    return { ...cluster, id, news: newsOf(clients[2]) };
  }

  it('sends the invalidations there', () => {
    const { w, ask, news } = redirected();
    ask(1, 'SET a 1');
    expect(news()).toBe(message('*1\r\n$1\r\na\r\n'));
    ask(1, 'FLUSHALL');
    w.advance(20);
    expect(news()).toBe(message('$-1\r\n'));
  });

  it('obeys CLIENT REPLY SKIP although it has to ask the other node', () => {
    const { ask, idAt } = connected();
    expect(ask(2, `CLIENT REPLY SKIP\r\nCLIENT TRACKING on REDIRECT ${idAt(3)}\r\nPING`)).toBe('+PONG\r\n');
  });

  it('reports that the target has disconnected, and rejects it from then on', () => {
    const { w, ask, clients, id } = redirected();
    const news = newsOf(clients[1]);
    clients[2].closed();
    w.settle();
    ask(1, 'SET a 1');
    expect(news()).toContain('tracking-redir-broken');
    expect(ask(2, `CLIENT TRACKING on REDIRECT ${id}`)).toContain('does not exist');
  });

  it('invalidates everything and closes the tracking connection when the link breaks', () => {
    const { w, clients, news } = redirected();
    w.buses.cut(3);
    w.settle();
    expect([news(), clients[1].destroyed]).toEqual([message('$-1\r\n'), true]);
  });
});
