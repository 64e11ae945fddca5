/**
 * Parses YAML into syntax trees for `kvctl load`. It drives the lexer, parser and composer of the `yaml` library by
 * hand, so that it can stop before a file exhausts the stack or the memory. No I/O.
 */
import { TextError } from '@kvd/protocol';
import { Composer, type CST, type Document, Lexer, LineCounter, Parser } from 'yaml';
import { DEPTH_MAX, TOO_DEEP, tooMany } from './settings.js';

const OPTIONS = {
  // Every value is text, so 007 and `no` stay as they are, also under a tag such as !!timestamp.
  schema: 'failsafe',
  resolveKnownTags: false,
  // The library's own search for duplicate names takes quadratic time.
  uniqueKeys: false,
} as const;

/** The parser's stack holds one item per nesting level, plus the document and a scalar. */
const STACK_MAX = DEPTH_MAX + 2;
/** The parser needs about 500 bytes for each token, white space included. */
const TOKENS_MAX = 3_000_000;

export class YamlSyntax {
  private readonly lineCounter = new LineCounter();

  constructor(readonly text: string) {}

  lineAt(offset = 0): number {
    return Math.max(1, this.lineCounter.linePos(offset).line);
  }

  /** @throws TextError when the text is not YAML */
  *documents(): Generator<Document.Parsed> {
    // `true` forces a document even for an empty stream. Otherwise, errors in a stream that has only directives would
    // be lost.
    for (const document of new Composer(OPTIONS).compose(this.tokens(), true, this.text.length)) {
      const [error] = document.errors;
      if (error !== undefined) throw new TextError(`not YAML: ${error.message}`, this.lineAt(error.pos[0]));
      yield document;
    }
  }

  private *tokens(): Generator<CST.Token> {
    const parser = new Parser(this.lineCounter.addNewLine);
    this.lineCounter.addNewLine(0);
    let count = 0;
    for (const lexeme of new Lexer().lex(this.text)) {
      if (++count > TOKENS_MAX)
        throw new TextError(tooMany(TOKENS_MAX, 'tokens of YAML'), this.lineAt(parser.offset));
      for (const token of parser.next(lexeme)) {
        yield token;
        if (token.type === 'error') return yield* parser.end();
      }
      if (parser.stack.length > STACK_MAX) throw new TextError(TOO_DEEP, this.lineAt(parser.offset));
    }
    yield* parser.end();
  }
}
