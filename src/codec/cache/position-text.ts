/** The place of a watch in all shards, as text. The SDK and the HTTP API give it to programs, and take it back. */
import type { PositionMessage } from './generated/cache.js';

/** `1`, the cluster's id, and for each shard four numbers in base 36: shard, index, term and version. */
const FORM = /^1_([^_]*)((?:_[0-9a-z]{1,10}(?:\.[0-9a-z]{1,10}){3})*)$/;

export function positionsToText(clusterId: string, positions: ReadonlyMap<number, PositionMessage>): string {
  const shards = [...positions].map(([shard, { index, term, version }]) =>
    [shard, index, term, version].map((number) => number.toString(36)).join('.'),
  );
  return ['1', clusterId, ...shards].join('_');
}

/** Null if the text has another form. */
export function positionsFromText(
  text: string,
): { clusterId: string; positions: Map<number, PositionMessage> } | null {
  const [, clusterId, shards = ''] = FORM.exec(text) ?? [];
  const positions = new Map<number, PositionMessage>();
  for (const part of shards.split('_').slice(1)) {
    const [shard = 0, index = 0, term = 0, version = 0] = part
      .split('.')
      .map((digits) => parseInt(digits, 36));
    if (shard > 0xffff_ffff) return null;
    positions.set(shard, { index, term, version });
  }
  return clusterId === undefined ? null : { clusterId, positions };
}
