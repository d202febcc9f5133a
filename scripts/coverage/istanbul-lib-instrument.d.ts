/** The published types describe a much older version. */
declare module 'istanbul-lib-instrument' {
  import type { NodePath, types } from '@babel/core';
  import type { FileCoverageData } from 'istanbul-lib-coverage';

  export function programVisitor(
    babelTypes: typeof types,
    file: string,
  ): {
    enter(program: NodePath): void;
    exit(program: NodePath): { fileCoverage: FileCoverageData };
  };
}
