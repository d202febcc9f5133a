/** The suggested number of processes when several nodes share a machine with four idle cores. */
import { expect, it } from 'vitest';
import { MACHINE_LABEL } from '../../../src/foundation/base/index.js';
import { findIdleCores } from '../../../src/operations/findings/cpu-findings.js';
import { MetricsPage } from '../../../src/operations/metrics-page.js';
import { makeCluster, makeNode } from '../../support/clients/cluster-replies.js';

it.each([
  ['separate servers divide the idle cores', [], [1, 1], ['3', '3']],
  ["one server's processes get one suggestion", [`${MACHINE_LABEL}a`], [1, 1], ['6']],
  ['a server with an idle process needs no more', [`${MACHINE_LABEL}a`], [1, 0.1], []],
])('%s', (_, labels, utilizations, suggested) => {
  const nodes = utilizations.map((utilization, i) => {
    const page = `quorate_event_loop_utilization ${utilization}\nquorate_idle_cores 4\nquorate_processes_max 8`;
    return { id: i + 1, address: `host:${i}`, status: null, metrics: new MetricsPage(page) };
  });
  const cluster = makeCluster({ nodes: nodes.map(({ id }) => makeNode(id, { labels })) });
  const found = findIdleCores({
    clusterId: 'c1',
    cluster,
    nodes,
    settings: new Map(),
    advice: [],
    stuck: [],
    unchecked: [],
  });
  expect(found.map(({ next }) => /--processes (\d+)/.exec(next)?.[1])).toEqual(suggested);
});
