/** Prints signatures and types on one line, as the source spells them, and finds the named types in them. */
import ts from 'typescript';

export interface Code {
  readonly text: string;
  /** What each name in the text refers to. */
  readonly types: ReadonlyMap<string, ts.Symbol>;
}

/** Literal text, a type as it is written, or one that the compiler has inferred. */
type Part = string | ts.Node | ts.Type | Code;

const NAMED_TYPE = ts.SymbolFlags.Class | ts.SymbolFlags.Interface | ts.SymbolFlags.TypeAlias;
const INFERRED_FORMAT =
  ts.TypeFormatFlags.NoTruncation |
  ts.TypeFormatFlags.UseSingleQuotesForStringLiteralType |
  ts.TypeFormatFlags.UseAliasDefinedOutsideCurrentScope;

export class Signatures {
  private readonly printer = ts.createPrinter({ removeComments: true });

  /** `substitutes` maps a type to the one whose documentation covers it. */
  constructor(
    private readonly checker: ts.TypeChecker,
    private readonly substitutes: ReadonlyMap<ts.Symbol, ts.Symbol>,
  ) {}

  ofType(type: ts.TypeNode | ts.Type, isOptional = false): Code {
    const { text, types } = this.join([type]);
    const isFunction = 'kind' in type && ts.isFunctionTypeNode(type);
    if (!isOptional || isFunction) return { text, types };
    return { text: text.replace(/^\((\(.*)\) \| undefined$/, '$1').replace(/ \| undefined$/, ''), types };
  }

  ofCall(name: string, signature: ts.Signature): Code {
    const node = signature.getDeclaration();
    const parameters = node.parameters.map((parameter) => {
      const isOptional = this.checker.isOptionalParameter(parameter);
      return this.join([
        parameter.dotDotDotToken ? '...' : '',
        ts.isIdentifier(parameter.name) ? parameter.name.text : 'options',
        isOptional ? '?: ' : ': ',
        this.ofType(parameter.type ?? this.checker.getTypeAtLocation(parameter), isOptional),
      ]);
    });
    const result = ts.isConstructorDeclaration(node) ? [] : [': ', node.type ?? signature.getReturnType()];
    return this.join([name, ...typeParametersOf(node), '(', ...withCommas(parameters), ')', ...result]);
  }

  /** The name with its type parameters, and its base types or its definition. */
  ofDeclaration(name: string, node: ts.Declaration, definition?: ts.TypeNode): Code {
    const { heritageClauses } = node as ts.InterfaceDeclaration;
    const bases = heritageClauses?.find(({ token }) => token === ts.SyntaxKind.ExtendsKeyword)?.types;
    return this.join([
      name,
      ...typeParametersOf(node),
      ...(bases ? [' extends ', ...withCommas(bases)] : []),
      ...(definition ? [ts.isVariableDeclaration(node) ? ': ' : ' = ', definition] : []),
    ]);
  }

  private join(parts: readonly Part[]): Code {
    const codes = parts.map((part) => this.print(part));
    return {
      text: codes.map(({ text }) => text).join(''),
      types: new Map(codes.flatMap(({ types }) => [...types])),
    };
  }

  private print(part: Part): Code {
    if (typeof part === 'string') return { text: part, types: new Map() };
    if (!('flags' in part)) return part;
    const isWritten = 'kind' in part;
    const text = isWritten
      ? this.printer.printNode(ts.EmitHint.Unspecified, part, part.getSourceFile())
      : this.checker.typeToString(part, undefined, INFERRED_FORMAT);
    const types = new Map<string, ts.Symbol>();
    for (const named of isWritten ? this.namesInNode(part) : this.namesInType(part)) {
      const symbol = named.flags & ts.SymbolFlags.Alias ? this.checker.getAliasedSymbol(named) : named;
      if (symbol.flags & NAMED_TYPE) types.set(named.name, this.substitutes.get(symbol) ?? symbol);
    }
    return { text: compact(text), types };
  }

  private namesInNode(node: ts.Node): ts.Symbol[] {
    if (ts.isJSDoc(node)) return [];
    const symbol = ts.isIdentifier(node) ? this.checker.getSymbolAtLocation(node) : undefined;
    return symbol ? [symbol] : node.getChildren().flatMap((child) => this.namesInNode(child));
  }

  private namesInType(type: ts.Type): ts.Symbol[] {
    if (type.aliasSymbol) return [type.aliasSymbol];
    const inner = type.isUnionOrIntersection()
      ? type.types
      : ((type as ts.TypeReference).typeArguments ?? []);
    const symbol = type.getSymbol();
    return [...(symbol ? [symbol] : []), ...inner.flatMap((each) => this.namesInType(each))];
  }
}

function typeParametersOf(node: ts.Declaration): Part[] {
  const { typeParameters } = node as ts.InterfaceDeclaration;
  return typeParameters ? ['<', ...withCommas(typeParameters), '>'] : [];
}

function withCommas(parts: readonly Part[]): Part[] {
  return parts.flatMap((part, index) => (index === 0 ? [part] : [', ', part]));
}

/** Nearly every field is read-only, so the modifier would only add noise. */
function compact(text: string): string {
  return text
    .replace(/\s+/g, ' ')
    .replace(/(?<=[{;] )readonly |;(?= \})|(?<=\[) | (?=\])|<ArrayBufferLike>/g, '');
}
