/**
 * Marks the options of an SDK write whose value must never be compressed, because its compressed size could reveal a
 * secret. It is a registered symbol, because the SDK's adapters are bundled apart from the SDK.
 */
const STAYS_PLAIN = Symbol.for('quorate.staysPlain');

export function stayingPlain<Options extends object>(options: Options): Options {
  return { ...options, [STAYS_PLAIN]: true };
}

export function staysPlain(options: object | undefined): boolean {
  return options !== undefined && STAYS_PLAIN in options;
}
