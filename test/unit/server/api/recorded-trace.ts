/** A `TraceLog` that keeps its lines, and shows their keys as text. */
import { assert, decodeUtf8 } from '../../../../src/foundation/base/index.js';
import type { LogFields, TraceLog } from '../../../../src/foundation/ports/index.js';

export class RecordedTrace implements TraceLog {
  isOn = false;
  readonly lines: LogFields[] = [];

  write(event: string, fields: LogFields): void {
    assert(this.isOn, 'a trace line was built while the level was off');
    const { key } = fields;
    this.lines.push({ event, ...fields, key: key instanceof Uint8Array ? decodeUtf8(key) : key });
  }
}
