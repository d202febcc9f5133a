/** The audit trail on a real disk is bounded, and reports what it has dropped. */
import { mkdirSync, mkdtempSync, readdirSync, readFileSync, rmSync, statSync } from 'node:fs';
import os from 'node:os';
import path from 'node:path';
import { expect, it, onTestFinished } from 'vitest';

import { AuditTrail } from '../../../../src/server/access/index.js';
import { createAuditFiles } from '../../../../src/adapters/index.js';
import { MetricsRegistry } from '../../../../src/foundation/base/index.js';
import { silentLogger } from '../../../support/silent-logger.js';
import { systemHas } from '../../../support/platforms/features.js';

const EVENT = {
  user: 'ann',
  client: { protocol: 'resp', address: 'a:1' },
  action: 'get',
  details: ['a"b'],
} as const;

function openTrail(fileBytesMax: number) {
  const data = mkdtempSync(path.join(os.tmpdir(), 'quorate-audit-'));
  onTestFinished(() => rmSync(data, { recursive: true }));
  const directory = path.join(data, 'audit');
  const metrics = new MetricsRegistry();
  const auditFiles = createAuditFiles({ directory, fileBytesMax, filesKept: 2 });
  const trail = new AuditTrail({
    auditFiles,
    metrics,
    logger: silentLogger,
    clock: { wallMs: () => 0, monoMs: () => 0 },
  });
  const record = (count: number): Promise<void> => {
    for (let i = 0; i < count; i++) trail.record('data', EVENT, 'ok');
    return new Promise((resolve) => trail.flush(resolve));
  };
  const lines = (): unknown[] =>
    readFileSync(path.join(directory, 'data.jsonl'), 'utf8')
      .trim()
      .split('\n')
      .map((line) => JSON.parse(line) as unknown);
  return { data, directory, metrics, trail, record, lines };
}

it('full files are rotated, and a flood does not push out administrative actions', async () => {
  const { directory, trail, record } = openTrail(4096);
  trail.record('admin', EVENT, 'ok');
  for (let i = 0; i < 20; i++) await record(10);
  expect(readdirSync(directory)).toEqual(['admin.jsonl', 'data.jsonl', 'data.jsonl.1', 'data.jsonl.2']);
  for (const name of readdirSync(directory)) {
    const { size, mode } = statSync(path.join(directory, name));
    expect(size).toBeLessThanOrEqual(4096);
    if (systemHas('file modes and owners')) expect(mode & 0o777).toBe(0o600);
  }
});

it('lines that could not be written, or came too fast, are counted in the file', async () => {
  const { data, metrics, record, lines } = openTrail(1 << 24);
  rmSync(data, { recursive: true });
  await record(3);
  mkdirSync(data);
  await record(1);
  expect(lines()).toMatchObject([
    { time: '1970-01-01T00:00:00.000Z', details: EVENT.details },
    { action: 'lost', count: 3 },
  ]);
  await record(5000);
  const lost = 5000 - (lines().length - 3);
  expect(lines().at(-1)).toMatchObject({ action: 'lost', count: lost });
  expect(metrics.sum('audit_lost_total')).toBe(3 + lost);
});
