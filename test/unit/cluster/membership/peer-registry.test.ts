import { expect, test } from 'vitest';
import type { AddressRecord } from '../../../../src/replication/codec/index.js';
import type { NodeState } from '../../../../src/cluster/meta/index.js';
import { PeerRegistry } from '../../../../src/cluster/membership/peer-registry.js';
import { makeAddresses, makeState } from '../../../support/loop/meta.js';

const STATE = makeState(3);

function withThird(state: NodeState): typeof STATE {
  return { ...STATE, nodes: STATE.nodes.map((node) => (node.id === 3 ? { ...node, state } : node)) };
}

function bookOf(): { book: PeerRegistry; told: string[] } {
  const told: string[] = [];
  const book = new PeerRegistry(
    { node: 1, bootNumber: 1, addresses: makeAddresses(1) },
    {
      setAddress: (node, address) => void told.push(`${node} at ${address}`),
      setLastStart: (node, start) =>
        void told.push(`${node} ${start === 'removed' ? start : `start ${start.bootNumber}`}`),
    },
  );
  book.start({ ...STATE, nodes: [], profiles: [] }, 0);
  return { book, told };
}

test('links get the addresses and last starts of all other nodes', () => {
  const { book, told } = bookOf();
  book.onMap(STATE, 0);
  expect(book.nodes()).toEqual([2, 3]);
  expect(told).toEqual(['2 at 127.0.0.1:7652', '3 at 127.0.0.1:7653', '2 start 1', '3 start 1']);
});

test('a removed node gets gossip for a while, and is then rejected permanently', () => {
  const { book, told } = bookOf();
  book.onMap(STATE, 0);
  book.onMap(withThird('removed'), 1000);
  book.poll(10_999);
  expect(book.nodes()).toEqual([2, 3]);
  told.length = 0;
  book.poll(11_000);
  expect([book.nodes(), told]).toEqual([[2], ['3 at ', '3 removed']]);
  book.onMap(withThird('removed'), 12_000);
  expect(told.filter((fact) => fact.startsWith('3'))).toEqual(['3 at ', '3 removed']);
});

test('a node that was removed before this one started is rejected from the beginning', () => {
  const { book, told } = bookOf();
  book.onMap(withThird('removed'), 0);
  expect(book.nodes()).toEqual([2]);
  expect(told).toContain('3 removed');
});

test('a node that the cluster has forgotten is not connected to any more', () => {
  const { book, told } = bookOf();
  book.onMap(STATE, 0);
  book.onMap({ ...STATE, nodes: STATE.nodes.filter(({ id }) => id !== 3) }, 1000);
  told.length = 0;
  book.poll(11_000);
  expect([book.nodes(), told]).toEqual([[2], ['3 at ', '3 removed']]);
});

const elsewhere = (node: number, bootNumber: number, port = 9000): AddressRecord => ({
  node,
  bootNumber,
  addresses: { ...makeAddresses(node), grpc: `10.0.0.${node}:${port}`, peer: `10.0.0.${node}:${port + 50}` },
});

test('addresses of a later start replace those in the meta group’s state, and those of an earlier one don’t', () => {
  const { book, told } = bookOf();
  book.learn(elsewhere(2, 2)); // the cluster's state isn't known yet
  book.onMap(STATE, 0);
  told.length = 0;
  book.learn(elsewhere(2, 1, 9100));
  book.learn(elsewhere(2, 3));
  book.learn(elsewhere(2, 2, 9200));
  book.learn(elsewhere(7, 5));
  expect(told).toEqual(['2 at 10.0.0.2:9050']);
  expect(book.changedAddresses()).toEqual([elsewhere(2, 3)]);
  expect([book.addressesOf(2)?.grpc, book.addressesOf(3)?.grpc, book.addressesOf(7)]).toEqual([
    '10.0.0.2:9000',
    '127.0.0.1:7603',
    null,
  ]);
});

test('once the meta group has the later start, nothing more is passed on', () => {
  const { book, told } = bookOf();
  book.onMap(STATE, 0);
  book.learn(elsewhere(2, 3));
  const { addresses } = elsewhere(2, 4, 9100);
  const nodes = STATE.nodes.map((node) => (node.id === 2 ? { ...node, addresses } : node));
  const profiles = STATE.profiles.map((profile) =>
    profile.node === 2 ? { ...profile, bootNumber: 4 } : profile,
  );
  book.onMap({ ...STATE, nodes, profiles }, 1);
  expect([book.changedAddresses(), told.at(-3)]).toEqual([[], '3 at 127.0.0.1:7653']);
  expect(told).toContain('2 at 10.0.0.2:9150');
});

test('a node that answered at another node’s address is called there until it reports its own address', () => {
  const { book, told } = bookOf();
  book.onMap(STATE, 0);
  told.length = 0;
  book.onOtherNode({ nodeId: 3, bootNumber: 1 }, '127.0.0.1:7652'); // the registered start, at a second address
  expect(told).toEqual([]);
  book.onOtherNode({ nodeId: 3, bootNumber: 2 }, '127.0.0.1:7652');
  expect([told, book.changedAddresses()]).toEqual([['3 at 127.0.0.1:7652'], []]);
  book.learn(elsewhere(3, 2));
  book.onOtherNode({ nodeId: 3, bootNumber: 2 }, '127.0.0.1:7652');
  expect([told.at(-1), book.changedAddresses()]).toEqual(['3 at 10.0.0.3:9050', [elsewhere(3, 2)]]);
});

test('a node announces its address for as long as the meta group’s state has a different one', () => {
  const { addresses } = elsewhere(1, 2);
  const book = new PeerRegistry(
    { node: 1, bootNumber: 2, addresses },
    { setAddress: () => undefined, setLastStart: () => undefined },
  );
  book.start(STATE, 0);
  expect(book.changedAddresses()).toEqual([elsewhere(1, 2)]);
  book.onMap(
    { ...STATE, nodes: STATE.nodes.map((node) => (node.id === 1 ? { ...node, addresses } : node)) },
    1,
  );
  expect(book.changedAddresses()).toEqual([]);
});
