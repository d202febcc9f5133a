/**
 * Expands a grammar into random Lua source.
 *
 * A rule lists alternatives, separated by `|`, which Lua 5.1 doesn't use. An alternative may start with a weight (`3: `),
 * and `$name` stands for another rule. If there is a rule `nameLeaf`, it replaces `name` more often the deeper the nesting
 * is, which keeps programs finite.
 */
import type { Prng } from '../../../src/foundation/base/index.js';

export type Rules = Readonly<Record<string, string | ((expander: Expander) => string)>>;

/** The context of the text that is being generated. */
interface Context {
  readonly expressionDepth: number;
  readonly blockDepth: number;
  readonly hasVarargs: boolean;
  readonly isInLoop: boolean;
  readonly isInCoroutine: boolean;
}

const EXPRESSION_DEPTH_MAX = 4;

const parsedRules = new Map<string, string[]>();

/** Repeats each alternative according to its weight. */
function alternativesOf(rule: string): string[] {
  let alternatives = parsedRules.get(rule);
  if (alternatives === undefined) {
    alternatives = rule.split('|').flatMap((alternative) => {
      const [, weight = '1', text = ''] = /^(?:(\d+): )?(.*)$/s.exec(alternative.trim()) ?? [];
      return new Array<string>(Number(weight)).fill(text.replace(/\n +/g, '\n'));
    });
    parsedRules.set(rule, alternatives);
  }
  return alternatives;
}

export class Expander {
  context: Context = {
    expressionDepth: 0,
    blockDepth: 0,
    hasVarargs: true,
    isInLoop: false,
    isInCoroutine: false,
  };
  private serials = 0;

  constructor(
    private readonly rules: Rules,
    readonly prng: Prng,
  ) {}

  expand(template: string): string {
    return template.replace(/\$([a-zA-Z]+)/g, (_, name: string) => this.expandRule(name));
  }

  /** Expands the template in a changed context. */
  within(change: Partial<Context>, template: string): string {
    const outer = this.context;
    this.context = { ...outer, ...change };
    const text = this.expand(template);
    this.context = outer;
    return text;
  }

  /** A number that is different on each call. */
  nextSerial(): number {
    return ++this.serials;
  }

  private expandRule(name: string): string {
    const leaf = `${name}Leaf`;
    if (!(leaf in this.rules)) return this.expand(this.choose(name));
    const expressionDepth = this.context.expressionDepth + 1;
    const isLeaf = this.prng.below(EXPRESSION_DEPTH_MAX) < expressionDepth;
    return this.within({ expressionDepth }, this.choose(isLeaf ? leaf : name));
  }

  private choose(name: string): string {
    const rule = this.rules[name];
    if (rule === undefined) throw new Error(`the grammar has no rule ${name}`);
    return typeof rule === 'string' ? this.prng.pick(alternativesOf(rule)) : rule(this);
  }
}

/** A rule that repeats a template. */
export function repeated(template: string, min: number, max: number, separator = '') {
  return ({ prng }: Expander): string =>
    new Array<string>(prng.between(min, max)).fill(template).join(separator);
}
