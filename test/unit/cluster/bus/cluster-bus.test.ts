/** Messages between nodes are delivered in order and at most once. A node that missed a message is notified. */
import { expect, test } from 'vitest';
import { BusTopic, type ClusterBus } from '../../../../src/cluster/bus/cluster-bus.js';
import { BusWorld } from '../../../support/loop/bus.js';

const TOPIC = BusTopic.interests;

/** Records everything that this node's bus reports to its listener from now on. */
function listenTo(bus: ClusterBus): string[] {
  const heard: string[] = [];
  bus.listen([TOPIC], {
    onMessage: (from, _topic, bytes, start, end) =>
      heard.push(`${from}: ${Buffer.from(bytes.subarray(start, end)).toString()}`),
    onGap: (from) => heard.push(`${from}: gap`),
    onLinkUp: (node) => heard.push(`${node}: up`),
    onLinkDown: (node) => heard.push(`${node}: down`),
  });
  return heard;
}

const send = (bus: ClusterBus, text: string, to = 2): void => bus.send(to, TOPIC, Buffer.from(text));

test('a turn’s messages arrive at their destination in order, in one frame', () => {
  const w = new BusWorld();
  const [second, third] = [listenTo(w.bus(2)), listenTo(w.bus(3))];
  send(w.bus(1), 'a');
  send(w.bus(1), 'b');
  for (const to of [2, 3]) w.bus(1).send(to, TOPIC, Buffer.from('-all-'), 1, 4);
  w.run(10);
  expect(second).toEqual(['1: a', '1: b', '1: all']);
  expect(third).toEqual(['1: all']);
});

test('a node is notified immediately when its link breaks, and again if messages were lost in the meantime', () => {
  const w = new BusWorld();
  const heard = listenTo(w.bus(2));
  send(w.bus(1), 'in flight');
  w.run(0);
  w.peers.cut(1, 2);
  w.run(300);
  expect(heard).toEqual(['1: gap', '1: down']);
  expect(w.bus(1).linked()).toEqual([3]);
  w.peers.heal(1, 2);
  w.run(10);
  expect(heard.slice(2)).toEqual(['1: up', '1: gap']);
  send(w.bus(1), 'after');
  w.run(10);
  expect(heard.slice(4)).toEqual(['1: after']);
});

test('a node that is too slow loses messages, and is notified even if nothing more is sent to it', () => {
  const w = new BusWorld();
  const heard = listenTo(w.bus(2));
  w.peers.fill(2);
  send(w.bus(1), 'dropped');
  w.run(10);
  w.peers.drain(2);
  w.run(300);
  expect(heard).toEqual(['1: gap']);
});

test('a restarted node is not mistaken for its previous process', () => {
  const w = new BusWorld(2);
  const heard = listenTo(w.bus(2));
  const again = w.start(1, 2);
  again.onLinkUp(2);
  w.run(10);
  expect(heard).toEqual(['1: gap']);
});
