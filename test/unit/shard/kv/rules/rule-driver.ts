/** Commands for key prefix rules, and a shard that proposes the same commands as its leader would. */
import { ByteWriter, encodeUtf8, must } from '../../../../../src/foundation/base/index.js';
import { beginCommand, Op } from '../../../../../src/shard/protocol/index.js';
import {
  encodeSetRules,
  needsCommand,
  type KvOptions,
  type RuleOptions,
} from '../../../../../src/shard/kv/index.js';
import { evalCommand, scriptRunner } from '../../../../support/script-engine.js';
import { encodeEntry, KvDriver, latin1 } from '../kv-driver.js';

export type Rules = Readonly<Record<string, Partial<Omit<RuleOptions, 'prefix'>>>>;

export function encoded(write: (w: ByteWriter) => void): Uint8Array {
  const w = new ByteWriter();
  write(w);
  return w.take();
}

export const SCAN_FOR_RULES = encoded((w) => beginCommand(w, Op.scanForRules));

export function setRules(version: number, byPrefix: Rules): Uint8Array {
  const rules = Object.entries(byPrefix).map(([prefix, options]): RuleOptions => ({
    prefix: encodeUtf8(prefix),
    bytesMax: 0,
    ttlMs: 0,
    eviction: 'inherited',
    ...options,
  }));
  return encoded((w) => encodeSetRules(w, { version, rules }));
}

export class RuleDriver extends KvDriver {
  constructor(rules: Rules = {}, options: Partial<KvOptions> = {}) {
    super({ valueBytesMax: 1 << 20, scripts: scriptRunner, ...options });
    this.setRules(rules);
  }

  setRules(rules: Rules): void {
    this.run(setRules(this.kv.rules.version + 1, rules));
  }

  usedBytes(prefix: string): number {
    return must(this.kv.rules.withPrefix(encodeUtf8(prefix)), 'rule').usage.bytes;
  }

  /** Runs a script; returns its result as raw text. */
  script(text: string): string {
    const entry = encodeEntry(this.nowMs, [evalCommand(text, ['key'])]);
    let result = '';
    this.kv.apply(this.log.push(entry), 1, entry, {
      onResult: (_position, bytes, start, end) => void (result = latin1(bytes.subarray(start, end))),
    });
    return result;
  }

  /** Scans and evicts until no rule needs more; returns the number of steps. */
  settle(): number {
    for (let steps = 0; steps < 1000; steps++) {
      const rule = this.kv.rules.list.find(needsCommand);
      if (rule === undefined) return steps;
      const command = encoded((w) => this.kv.encodeRuleCommand(rule, w));
      if (command.length > 0) this.run(command);
    }
    throw new Error('the rules need commands without end');
  }
}
