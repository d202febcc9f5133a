/** Collects what an assessment finds. Only names and numbers may be passed in, never a value or a command's arguments. */
import { nodeSettingsSchema } from '../../foundation/settings/index.js';

const EXAMPLES_MAX = 20;

export const DEFAULT_LIMITS = nodeSettingsSchema.parse({}).limits;

/** What this build supports. The caller supplies it, because the tables belong to a higher layer (server/api/). */
export interface Support {
  /** `name` is in lower case, and `container|name` for a subcommand. */
  isServed(name: string): boolean;
  readonly limits: readonly {
    readonly name: string;
    readonly value: { readonly setting: string } | { readonly fixed: string };
    readonly errors?: readonly string[];
  }[];
}

/**
 * A `blocker` fails on Quorate with default settings, and a `warning` may. `unchecked` is something that the server
 * didn't show, and that the verdict depends on.
 */
export const SEVERITIES = ['blocker', 'unchecked', 'warning'] as const;
type Severity = (typeof SEVERITIES)[number];

export interface Concern {
  readonly severity: Severity;
  readonly what: string;
  /** The limit's name in docs/reference/limits.md, and the setting that raises it. */
  readonly limit: string | null;
  readonly setting: string | null;
  /** How many calls, keys or servers were seen. */
  count: number;
  readonly examples: string[];
}

export class Concerns {
  private readonly found = new Map<string, Concern>();

  constructor(readonly support: Support) {}

  add(severity: Severity, what: string, example: string, { limit = '', count = 1 } = {}): void {
    const known = this.support.limits.find(({ name }) => name === limit);
    const setting = known !== undefined && 'setting' in known.value ? known.value.setting : null;
    const id = `${what} ${limit}`;
    const concern = this.found.get(id) ?? {
      severity,
      what,
      limit: known?.name ?? null,
      setting,
      count: 0,
      examples: [],
    };
    this.found.set(id, concern);
    concern.count += count;
    if (concern.examples.length < EXAMPLES_MAX && !concern.examples.includes(example))
      concern.examples.push(example);
  }

  /** The name of the limit that causes this error. */
  limitOf(error: string): string | undefined {
    return this.support.limits.find(({ errors }) => errors?.some((text) => error.includes(text)))?.name;
  }

  /** The most severe first. */
  list(): Concern[] {
    return SEVERITIES.flatMap((severity) =>
      [...this.found.values()].filter((each) => each.severity === severity),
    );
  }
}
