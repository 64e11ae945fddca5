/**
 * Reads the public API from the sources with the TypeScript compiler: every export, and every type that a public signature
 * names. These tags of a docstring control it:
 *
 * - `@internal` or `@hidden` leaves a declaration or a member out.
 * - `@interface` on a computed type, or `@namespace` on a constant, lists its properties instead of its definition.
 */
import path from 'node:path';
import ts from 'typescript';
import { workspacePackages } from '../../../support/workspace.js';
import { type Code, Signatures } from './signatures.js';

/** A property, one overload of a function, or one alternative of a union. */
export interface Item {
  readonly code: Code;
  readonly docstring: string;
  /** The fields of anonymous types in `code` that have docstrings. */
  readonly fields: readonly Property[];
}

export interface Property extends Item {
  readonly name: string;
  readonly isOptional: boolean;
}

export interface Method {
  readonly name: string;
  readonly overloads: readonly Item[];
}

export interface Declaration extends Method {
  readonly kind: 'function' | 'constant' | 'type';
  readonly symbol: ts.Symbol;
  /** The first entry point that exports it or, failing that, leads to it. */
  readonly module: string;
  readonly isExported: boolean;
  /** From the directory of the packages. */
  readonly file: string;
  readonly alternatives: readonly Item[];
  readonly properties: readonly Property[];
  readonly methods: readonly Method[];
}

/** `entryPoints` has the source of each module, as a path from `packages`. */
export function readDeclarations(
  packages: string,
  entryPoints: Readonly<Record<string, string>>,
): Declaration[] {
  const program = createProgram(packages, Object.values(entryPoints));
  const checker = program.getTypeChecker();
  const exported = new Map<ts.Symbol, string>();
  for (const [module, file] of Object.entries(entryPoints)) {
    const source = program.getSourceFile(path.join(packages, file));
    const moduleSymbol = source && checker.getSymbolAtLocation(source);
    if (moduleSymbol === undefined) throw new Error(`${file} is not a module`);
    for (const each of checker.getExportsOfModule(moduleSymbol)) {
      const symbol = each.flags & ts.SymbolFlags.Alias ? checker.getAliasedSymbol(each) : each;
      if (!exported.has(symbol)) exported.set(symbol, module);
    }
  }

  const reader = new Reader(checker, new Signatures(checker, opaqueTypes(checker, [...exported.keys()])));
  const declarations: Declaration[] = [];
  // Iteration over a map also visits the entries that are added meanwhile.
  const reachable = new Map(exported);
  for (const [symbol, module] of reachable) {
    const node = symbol.declarations?.[0];
    if (node === undefined || !isPublic(node)) continue;
    const file = path.relative(packages, node.getSourceFile().fileName);
    if (file.includes('node_modules')) continue;
    const content = reader.read(symbol, node);
    declarations.push({
      ...content,
      name: symbol.name,
      symbol,
      module,
      file,
      isExported: exported.has(symbol),
    });
    const { overloads, alternatives, properties, methods } = content;
    const items = [
      ...overloads,
      ...alternatives,
      ...properties,
      ...methods.flatMap((each) => each.overloads),
    ];
    for (const type of items.flatMap(({ code }) => [...code.types.values()]))
      if (!reachable.has(type)) reachable.set(type, module);
  }
  return declarations;
}

/** The names of the declarations and members that lack a docstring. */
export function findUndocumented(declarations: readonly Declaration[]): string[] {
  const isUndocumented = ({ overloads }: Method) => overloads.some(({ docstring }) => docstring === '');
  return declarations.flatMap((declaration) => {
    const { name, properties, methods } = declaration;
    const members = [
      ...properties.filter(({ docstring }) => docstring === ''),
      ...methods.filter(isUndocumented),
    ];
    return [
      ...(isUndocumented(declaration) ? [name] : []),
      ...members.map((member) => `${name}.${member.name}`),
    ];
  });
}

function createProgram(packages: string, files: readonly string[]): ts.Program {
  return ts.createProgram(
    files.map((file) => path.join(packages, file)),
    {
      module: ts.ModuleKind.NodeNext,
      target: ts.ScriptTarget.ES2023,
      lib: ['lib.es2025.d.ts'],
      types: ['node'],
      strict: true,
      exactOptionalPropertyTypes: true,
      // Compiled declarations lack the docstrings of inferred types.
      paths: Object.fromEntries(
        workspacePackages(packages).map(({ name, directory }) => [
          name,
          [path.join(directory, 'src/index.ts')],
        ]),
      ),
    },
  );
}

/** Programs only pass on the records that `op` builds, so TxnOperation stands for each of them. */
function opaqueTypes(checker: ts.TypeChecker, exported: readonly ts.Symbol[]): Map<ts.Symbol, ts.Symbol> {
  const operation = exported.find(({ name }) => name === 'TxnOperation');
  if (operation === undefined) return new Map();
  const { types } = checker.getDeclaredTypeOfSymbol(operation) as ts.UnionType;
  return new Map(types.map((type) => [type.aliasSymbol ?? type.symbol, operation]));
}

type Members = Pick<Declaration, 'properties' | 'methods'>;
type Content = Members & Pick<Declaration, 'kind' | 'overloads' | 'alternatives'>;

class Reader {
  constructor(
    private readonly checker: ts.TypeChecker,
    private readonly signatures: Signatures,
  ) {}

  read(symbol: ts.Symbol, node: ts.Declaration): Content {
    const empty = { alternatives: [], properties: [], methods: [] };
    if (ts.isFunctionDeclaration(node))
      return { ...empty, kind: 'function', overloads: this.overloads(symbol) };

    const docstring = docstringOf(node);
    const kind = ts.isVariableDeclaration(node) ? 'constant' : 'type';
    const definedAs = (definition?: ts.TypeNode): Content => ({
      ...empty,
      kind,
      overloads: [
        {
          code: this.signatures.ofDeclaration(symbol.name, node, definition),
          docstring,
          fields: this.fieldsIn(definition),
        },
      ],
    });
    if (ts.isClassDeclaration(node) || ts.isInterfaceDeclaration(node))
      return { ...definedAs(), ...this.ownMembers(symbol, node) };
    if (/@(interface|namespace)\b/.test(docstring))
      return { ...definedAs(), ...this.members(this.checker.getTypeAtLocation(node).getProperties(), kind) };

    const { type } = node as ts.TypeAliasDeclaration | ts.VariableDeclaration;
    // A docstring explains a computed type better than its definition does.
    if (type === undefined || isComputed(type)) return definedAs();
    const alternatives = ts.isUnionTypeNode(type) ? this.alternatives(type) : [];
    const needsList = alternatives.some((each) => each.docstring !== '' || each.code.text.includes(';'));
    return needsList ? { ...definedAs(), alternatives } : definedAs(type);
  }

  private ownMembers(symbol: ts.Symbol, node: ts.ClassDeclaration | ts.InterfaceDeclaration): Members {
    const isOwn = (member: ts.Node | undefined) =>
      ts.findAncestor(member, (each) => each === node) !== undefined;
    const statics = this.checker.getTypeOfSymbol(symbol);
    const all = [...this.checker.getDeclaredTypeOfSymbol(symbol).getProperties(), ...statics.getProperties()];
    const { properties, methods } = this.members(
      all.filter((each) => isOwn(each.declarations?.[0])),
      'type',
    );
    const overloads = statics
      .getConstructSignatures()
      .filter(({ declaration }) => declaration && isOwn(declaration) && isPublic(declaration))
      .map((signature) => this.overload(`new ${symbol.name}`, signature));
    return {
      properties,
      methods: overloads.length > 0 ? [{ name: 'constructor', overloads }, ...methods] : methods,
    };
  }

  private members(symbols: readonly ts.Symbol[], owner: 'constant' | 'type'): Members {
    const properties: Property[] = [];
    const methods: Method[] = [];
    for (const symbol of symbols) {
      const node = symbol.declarations?.[0];
      if (node === undefined || !isPublic(node)) continue;
      if (owner === 'constant' || symbol.flags & ts.SymbolFlags.Method)
        methods.push({ name: nameOf(node), overloads: this.overloads(symbol) });
      else properties.push(this.property(symbol, node));
    }
    return { properties, methods: methods.filter(({ overloads }) => overloads.length > 0) };
  }

  private overloads(symbol: ts.Symbol): Item[] {
    const node = symbol.declarations?.[0] as ts.Declaration;
    const prefix = ts.getCombinedModifierFlags(node) & ts.ModifierFlags.Static ? 'static ' : '';
    const name = `${prefix}${nameOf(node)}${symbol.flags & ts.SymbolFlags.Optional ? '?' : ''}`;
    return this.checker
      .getTypeOfSymbol(symbol)
      .getNonNullableType()
      .getCallSignatures()
      .filter((signature) => isPublic(signature.getDeclaration()))
      .map((signature) => this.overload(name, signature))
      .map((overload) => ({ ...overload, docstring: overload.docstring || docstringOf(node) }));
  }

  private overload(name: string, signature: ts.Signature): Item {
    const node = signature.getDeclaration();
    return {
      code: this.signatures.ofCall(name, signature),
      docstring: docstringOf(node),
      fields: [...node.parameters, node].flatMap(({ type }) => this.fieldsIn(type)),
    };
  }

  private property(symbol: ts.Symbol, node: ts.Declaration): Property {
    const { type } = node as ts.PropertySignature;
    const isOptional = (symbol.flags & ts.SymbolFlags.Optional) !== 0;
    return {
      name: nameOf(node),
      isOptional,
      code: this.signatures.ofType(type ?? this.checker.getTypeOfSymbol(symbol), isOptional),
      docstring: docstringOf(node),
      fields: this.fieldsIn(type),
    };
  }

  private alternatives(union: ts.UnionTypeNode): Item[] {
    return union.types.map((type, index) => {
      // The compiler attaches no docstring to an alternative.
      const before = union
        .getSourceFile()
        .text.slice(union.types[index - 1]?.end ?? union.pos, type.getStart());
      const [comment = ''] = /\/\*\*[^]*\*\//.exec(before) ?? [];
      return { code: this.signatures.ofType(type), docstring: textOf(comment), fields: this.fieldsIn(type) };
    });
  }

  private fieldsIn(node: ts.Node | undefined): Property[] {
    if (node === undefined) return [];
    if (!ts.isPropertySignature(node) || docstringOf(node) === '')
      return node.getChildren().flatMap((child) => this.fieldsIn(child));
    const symbol = this.checker.getSymbolAtLocation(node.name);
    return symbol !== undefined && isPublic(node) ? [this.property(symbol, node)] : [];
  }
}

function isPublic(node: ts.Declaration): boolean {
  const modifiers = ts.getCombinedModifierFlags(node);
  if (modifiers & ts.ModifierFlags.NonPublicAccessibilityModifier) return false;
  // abstract-level calls the methods of its implementations whose names begin with an underscore.
  if (/^[#_]/.test(nameOf(node))) return false;
  const docstring = docstringOf(node);
  // The base class documents such a member, as it does the `name` of an error.
  if (modifiers & ts.ModifierFlags.Override && docstring === '') return false;
  return !/@(internal|hidden)\b/.test(docstring);
}

function isComputed(node: ts.TypeNode): boolean {
  return ts.isConditionalTypeNode(node) || ts.isMappedTypeNode(node) || ts.isIndexedAccessTypeNode(node);
}

function nameOf(node: ts.Declaration): string {
  return ts.getNameOfDeclaration(node)?.getText() ?? '';
}

function docstringOf(node: ts.Node): string {
  const comment = ts.getJSDocCommentsAndTags(node).findLast(ts.isJSDoc);
  // A comment that a blank line follows describes the file.
  if (comment === undefined || node.getSourceFile().text.startsWith('\n\n', comment.end)) return '';
  return textOf(comment.getText());
}

function textOf(comment: string): string {
  return comment
    .slice('/**'.length, -'*/'.length)
    .replace(/\n *\* ?/g, '\n')
    .trim();
}
