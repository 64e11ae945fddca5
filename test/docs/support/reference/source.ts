/**
 * Reads from the source what a module does not export: docstrings and private constants. Files are named by their path
 * below packages/. They are only parsed, because the type checker would take many seconds.
 */
import { readdirSync, readFileSync } from 'node:fs';
import path from 'node:path';
import { fileURLToPath } from 'node:url';
import ts from 'typescript';
import * as logLimits from '../../../../packages/common/protocol/src/limits.js';

export interface Docstring {
  /** The text before the first tag, as one line. */
  readonly text: string;
  readonly tags: ReadonlyMap<string, string>;
}

const PACKAGES = fileURLToPath(new URL('../../../../packages', import.meta.url));
const OPERATORS: Readonly<Record<string, (left: number, right: number) => number>> = {
  '+': (left, right) => left + right,
  '-': (left, right) => left - right,
  '*': (left, right) => left * right,
  '**': (left, right) => left ** right,
};
const parsedFiles = new Map<string, ts.SourceFile>();

/** The text of each source file of a package, by its path. */
export function sourcesOf(packageName: string): Map<string, string> {
  const directory = path.join(PACKAGES, packageName, 'src');
  const files = readdirSync(directory, { recursive: true, encoding: 'utf8' }).filter((file) =>
    file.endsWith('.ts'),
  );
  return new Map(files.map((file) => [file, readFileSync(path.join(directory, file), 'utf8')]));
}

/** The docstrings of the strings in a union type, or of the properties of a constant. Each must have one. */
export function docstringsOf(file: string, name: string): Map<string, Docstring> {
  const docstrings = new Map<string, Docstring>();
  const add = (member: string, precedingText: string): void => {
    const [, comment] = /\/\*\*([^]*?)\*\//.exec(precedingText) ?? [];
    if (comment === undefined) throw new Error(`add a docstring to ${member} in ${file}`);
    docstrings.set(member, parseDocstring(comment));
  };
  const { text } = parse(file);
  const visit = (node: ts.Node): void => {
    if (ts.isPropertyAssignment(node)) add(node.name.getText(), text.slice(node.pos, node.getStart()));
    else if (ts.isUnionTypeNode(node)) {
      // The docstring precedes the bar, so the parser does not attach it to the member.
      for (const [index, type] of node.types.entries())
        if (ts.isLiteralTypeNode(type) && ts.isStringLiteral(type.literal))
          add(type.literal.text, text.slice(node.types[index - 1]?.end ?? node.pos, type.pos));
    } else ts.forEachChild(node, visit);
  };
  visit(definitionOf(file, name));
  return docstrings;
}

function parseDocstring(comment: string): Docstring {
  const [text = '', ...tagTexts] = comment
    .split(/\n\s*\* @/)
    .map((part) => part.replace(/(?:\n\s*\*)+ ?/g, ' ').trim());
  const tags = new Map<string, string>();
  for (const [name = '', ...words] of tagTexts.map((tag) => tag.split(' '))) tags.set(name, words.join(' '));
  return { text, tags };
}

/** The value of a numeric constant. It may be computed from others, including imported ones. */
export function constantOf(file: string, name: string): number {
  const origin = originOf(file, name);
  const evaluate = (node: ts.Node): number => {
    if (ts.isNumericLiteral(node)) return Number(node.text);
    if (ts.isIdentifier(node)) return constantOf(origin, node.text);
    if (ts.isParenthesizedExpression(node)) return evaluate(node.expression);
    if (ts.isBinaryExpression(node)) {
      const operator = OPERATORS[node.operatorToken.getText()];
      if (operator !== undefined) return operator(evaluate(node.left), evaluate(node.right));
    }
    throw new Error(`cannot evaluate ${name} in ${origin}`);
  };
  return evaluate(definitionOf(origin, name));
}

/** The file from which `file` imports a constant, or else `file` itself. */
function originOf(file: string, name: string): string {
  for (const { importClause, moduleSpecifier } of parse(file).statements.filter(ts.isImportDeclaration)) {
    if (!importClause?.getText().split(/\W+/).includes(name)) continue;
    const specifier = moduleSpecifier.getText().slice(1, -1);
    if (specifier === '@kvd/protocol' || specifier === '@kvd/store-protocol')
      return name in logLimits ? 'common/protocol/src/limits.ts' : 'common/store-protocol/src/limits.ts';
    return path.join(path.dirname(file), specifier.replace(/\.js$/, '.ts'));
  }
  return file;
}

/** The right-hand side of a type alias or a constant. */
function definitionOf(file: string, name: string): ts.Node {
  for (const statement of parse(file).statements) {
    if (ts.isTypeAliasDeclaration(statement) && statement.name.text === name) return statement.type;
    if (!ts.isVariableStatement(statement)) continue;
    const declaration = statement.declarationList.declarations.find((each) => each.name.getText() === name);
    if (declaration?.initializer !== undefined) return declaration.initializer;
  }
  throw new Error(`${file} does not declare ${name}`);
}

function parse(file: string): ts.SourceFile {
  const source =
    parsedFiles.get(file) ??
    ts.createSourceFile(file, readFileSync(path.join(PACKAGES, file), 'utf8'), ts.ScriptTarget.Latest, true);
  parsedFiles.set(file, source);
  return source;
}
