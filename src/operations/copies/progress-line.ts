/** Shows the progress of a long copy on standard error, and ends the copy at Ctrl-C. */
import type { ClusterRun } from '../../cli/runtime/command-run.js';
import { Interrupt } from '../cluster.js';

const REDRAW_MS = 500;
/** Where the line can't be drawn over, as in a log. */
const PRINT_MS = 30_000;

export class ProgressLine {
  constructor(private readonly run: ClusterRun) {}

  /** A line that stays. */
  readonly note = (line: string): void => {
    this.erase();
    this.run.printNote(line);
  };

  /** Shows `text` until the work is done. Returns false after Ctrl-C, which also fires the signal. */
  async during(text: () => string, work: (signal: AbortSignal) => Promise<void>): Promise<boolean> {
    const interrupt = new Interrupt(this.run.deps.tty);
    const ended = new AbortController();
    void this.draw(text, ended.signal);
    try {
      await Promise.race([interrupt.came, work(ended.signal)]);
      return !interrupt.hasCome;
    } finally {
      ended.abort();
      interrupt.forget();
      this.erase();
    }
  }

  private async draw(text: () => string, ended: AbortSignal): Promise<void> {
    const { tty } = this.run.deps;
    let printAtMs = tty.monoMs() + PRINT_MS;
    for (await tty.sleep(REDRAW_MS); !ended.aborted; await tty.sleep(REDRAW_MS)) {
      if (tty.columns > 0) tty.showProgress(text().slice(0, tty.columns - 1));
      else if (tty.monoMs() >= printAtMs) {
        printAtMs = tty.monoMs() + PRINT_MS;
        this.run.printNote(text());
      }
    }
  }

  private erase(): void {
    const { tty } = this.run.deps;
    if (tty.columns > 0) tty.showProgress('');
  }
}
