/**
 * One direction of a proxied connection. Bytes stay in order even if the delay or the rate changes. A blocked pipe
 * stops reading, so the sender sees what it would see on a dead network: no response, and a socket buffer that fills
 * up.
 */
import type { Socket } from 'node:net';

/** The simulated network conditions. */
export interface NetworkConditions {
  readonly delayMs: number;
  /** The limit for each direction of each connection. */
  readonly bytesPerSecond: number;
}

/** The sender has to wait while more than this many bytes are in flight. */
const IN_FLIGHT_BYTES_MAX = 256 * 1024;

export class ProxyPipe {
  private readonly inFlight: { readonly bytes: Buffer; readonly dueMs: number }[] = [];
  private inFlightBytes = 0;
  /** When the last queued byte will have been sent. New bytes are queued after it. */
  private freeAtMs = 0;
  private timer: NodeJS.Timeout | null = null;
  private isCut = false;

  constructor(
    private readonly source: Socket,
    private readonly target: Socket,
    private readonly conditions: () => NetworkConditions,
    onClose: () => void,
  ) {
    source.on('data', (bytes: Buffer) => this.take(bytes));
    source.on('close', () => {
      if (this.timer !== null) clearTimeout(this.timer);
      target.destroy();
      onClose();
    });
  }

  cut(isCut: boolean): void {
    this.isCut = isCut;
    this.gate();
  }

  close(): void {
    this.source.destroy();
  }

  private take(bytes: Buffer): void {
    const { delayMs, bytesPerSecond } = this.conditions();
    const nowMs = performance.now();
    const dueMs = Math.max(nowMs + delayMs, this.freeAtMs) + (bytes.length / bytesPerSecond) * 1000;
    if (this.inFlight.length === 0 && dueMs <= nowMs) {
      this.target.write(bytes);
      return;
    }
    this.freeAtMs = dueMs;
    this.inFlight.push({ bytes, dueMs });
    this.inFlightBytes += bytes.length;
    this.gate();
    this.timer ??= setTimeout(() => this.deliver(), dueMs - nowMs);
  }

  private deliver(): void {
    this.timer = null;
    const nowMs = performance.now();
    let next = this.inFlight[0];
    while (next !== undefined && next.dueMs <= nowMs) {
      this.target.write(next.bytes);
      this.inFlightBytes -= next.bytes.length;
      this.inFlight.shift();
      next = this.inFlight[0];
    }
    if (next !== undefined) this.timer = setTimeout(() => this.deliver(), next.dueMs - nowMs);
    this.gate();
  }

  private gate(): void {
    if (this.isCut || this.inFlightBytes > IN_FLIGHT_BYTES_MAX) this.source.pause();
    else this.source.resume();
  }
}
