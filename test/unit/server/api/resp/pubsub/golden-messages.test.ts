/**
 * Guards the messages between nodes against accidental changes. One node must send the samples in
 * test/golden/bus-v1.json, and another must understand them.
 */
import { readFileSync } from 'node:fs';
import { expect, it } from 'vitest';
import { BusTopic } from '../../../../../../src/cluster/bus/cluster-bus.js';
import { EMPTY_META, type MetaState } from '../../../../../../src/cluster/meta/state.js';
import { multibulk } from '../resp-harness.js';
import { HarnessCluster, newsOf } from './harness-cluster.js';

const golden = JSON.parse(
  readFileSync(new URL('../../../../../golden/bus-v1.json', import.meta.url), 'utf8'),
) as Record<string, string>;

it('the first message of each topic, and the reply to it, match the golden file', () => {
  const w = new HarnessCluster(3);
  w.buses.sent.length = 0;
  const [first, second] = [w.connect(1), w.connect(2)];
  w.ask(2, second, 'HELLO 3\r\nSUBSCRIBE c\r\nCLIENT TRACKING on\r\n');
  w.ask(1, first, 'PUBLISH c message\r\nPUBSUB NUMSUB c\r\nSELECT 3\r\nSET k 1\r\n');
  w.ask(1, first, multibulk('EVAL', 'return 1', '0') + multibulk('EVALSHA', 'f'.repeat(40), '0'));
  w.ask(1, first, 'SCRIPT FLUSH\r\n');
  w.ask(
    1,
    first,
    `CLIENT KILL ID 7\r\nHELLO 3\r\nCLIENT TRACKING on REDIRECT ${w.node(2).clientId(second)}\r\n`,
  );
  w.ask(1, first, 'GET k\r\n');
  w.ask(1, w.connect(1), 'SET k 2\r\n');
  second.closed();
  w.ask(2, w.connect(2), 'MONITOR\r\n');
  w.ask(1, first, 'PING\r\n');
  const third = w.connect(2);
  w.ask(2, third, multibulk('EVAL', "redis.call('PUBLISH', 'c', 'message')", '1', 'k'));
  w.ask(2, third, 'PUBLISH c message\r\n');
  w.ask(1, w.node(1).connect(true, 'sentinel'), 'SENTINEL MASTERS\r\n');
  w.advance(0);
  for (const id of [1, 2]) w.node(id).keyspaceEvents = 'Em';
  for (const id of [1, 2]) w.ask(id, w.connect(id), 'SUBSCRIBE c __keyevent@0__:keymiss\r\n');
  const script = multibulk(
    'EVAL',
    "redis.call('GET', '{k}2') return redis.call('PUBLISH', 'c', '')",
    '1',
    'k',
  );
  for (const id of [1, 2]) w.ask(id, w.connect(id), `HELLO 3\r\nCLIENT TRACKING on\r\n${script}`);
  w.node(1).functionView.state = { ...EMPTY_META, nodes: [{ id: 2 } as MetaState['nodes'][number]] };
  w.ask(
    1,
    first,
    multibulk('FUNCTION', 'LOAD', "#!lua name=l\nredis.register_function('f', function() end)"),
  );
  // A stream that begins after a gap.
  w.buses
    .bus(2)
    .receive(
      1,
      BusTopic.keyChangesFrom,
      Buffer.from('00000001' + '0000000000000063'.repeat(3) + '00', 'hex'),
    );
  w.buses.cut(3);
  w.ask(1, w.connect(1), 'PUBLISH c message\r\n');
  for (let i = 0; i < 5; i++) w.advance(500);
  const names = Object.entries(BusTopic);
  const nameOf = (topic: number): string =>
    names.find(([, number]) => number === topic)?.[0] ?? String(topic);
  const { reply, subscriptionsQuery, scriptQuery, clientsRequest, redirectQuery } = BusTopic;
  const requestTopics: number[] = [
    BusTopic.skipPermit,
    BusTopic.subscriberCheck,
    subscriptionsQuery,
    scriptQuery,
    clientsRequest,
    redirectQuery,
    BusTopic.shardMessagesSync,
    BusTopic.primarySurvey,
    BusTopic.subscriberFacts,
    BusTopic.functionsChanged,
  ];
  // A request and its reply begin with the same number.
  const requests = new Map<string, string>();
  const isAnnouncement = ({ topic, bytes }: (typeof w.buses.sent)[number]): boolean =>
    topic === BusTopic.shardMessages && bytes.length === 20;
  const sent = w.buses.sent
    .filter((each) => !isAnnouncement(each))
    .map(({ topic, bytes }) => {
      const hex = Buffer.from(bytes).toString('hex');
      const number = hex.slice(0, 8);
      if (requestTopics.includes(topic)) requests.set(number, nameOf(topic));
      return [topic === reply ? `${requests.get(number)}Reply` : nameOf(topic), hex] as const;
    });
  // Only the first message of each topic counts.
  expect(Object.fromEntries(sent.reverse())).toEqual(golden);
});

it('a node understands the messages of the golden file', () => {
  const w = new HarnessCluster(2);
  const client = w.connect(1);
  w.ask(1, client, 'HELLO 3\r\nSUBSCRIBE c\r\nCLIENT TRACKING on BCAST\r\n');
  const news = newsOf(client);
  const receive = (topic: keyof typeof BusTopic): void => {
    w.buses.bus(1).receive(2, BusTopic[topic], Buffer.from(golden[topic] ?? '', 'hex'));
    w.settle();
  };
  receive('publish');
  expect(news()).toBe('>3\r\n$7\r\nmessage\r\n$1\r\nc\r\n$7\r\nmessage\r\n');
  receive('shardMessages');
  expect(news()).toBe('>3\r\n$7\r\nmessage\r\n$1\r\nc\r\n$7\r\nmessage\r\n');
  receive('keyChangesFrom');
  receive('keyChanges');
  expect(news()).toBe('>2\r\n$10\r\ninvalidate\r\n*1\r\n$1\r\nk\r\n');
});
