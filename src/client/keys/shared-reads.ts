/**
 * Lets the calls that start together, such as those of one `getMany`, share a read. A shared read is sent after each of
 * those calls, and follows the same writes.
 */

interface UnsentRead {
  readonly result: Promise<unknown>;
  readonly deadline: unknown;
  readonly orderMark: number;
}

export class SharedReads {
  private readonly unsent = new Map<string, UnsentRead>();
  private readonly forgetAll = (): void => this.unsent.clear();

  /** See `RequestDispatcher.orderMark`. */
  constructor(private readonly dispatcher: { readonly orderMark: number }) {}

  /** All callers of one key must pass the same kind of `read`. */
  share<T>(key: string, deadline: unknown, read: () => Promise<T>): Promise<T> {
    const { orderMark } = this.dispatcher;
    const shared = this.unsent.get(key);
    if (shared?.orderMark === orderMark && shared.deadline === deadline) return shared.result as Promise<T>;
    if (this.unsent.size === 0) void Promise.resolve().then(this.forgetAll);
    const result = read();
    this.unsent.set(key, { result, deadline, orderMark });
    return result;
  }
}
