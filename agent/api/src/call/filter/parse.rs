//! Parses the text of an expression into a tree, by recursive descent. It knows the grammar, but not the fields.
//!
//! ```text
//! expr  := and { "or" and }      and := not { "and" not }      not := "not" not | "(" expr ")" | match
//! match := sel ("==" | "!=") val | sel "is" ["not"] "empty" | sel ["not"] ("contains" | "matches") val | val ["not"] "in" sel
//! sel   := ident { "." ident | "[" string "]" } | "\"/json/pointer\""
//! val   := "\"…\"" | "`…`" | number | word
//! ```

use std::iter::Peekable;
use std::str::Chars;

/// Maximum depth of nested parentheses and `not`s.
const DEPTH_MAX: usize = 64;

/// What is wrong, and where. Columns count characters from 1.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("1:{column}: {what}")]
pub(super) struct SyntaxError {
    column: usize,
    what: String,
}

const NO_OPERATOR: &str = "expected an operator: ==, !=, is, in, contains or matches";

impl SyntaxError {
    pub(super) fn no_operator(column: usize) -> Self {
        Self { column, what: NO_OPERATOR.to_owned() }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Operator {
    Equal,
    Contains,
    Empty,
    Matches,
}

impl Operator {
    pub(super) const fn as_str(self) -> &'static str {
        match self {
            Self::Equal => "==",
            Self::Contains => "contains",
            Self::Empty => "is empty",
            Self::Matches => "matches",
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Expr {
    All(Vec<Self>),
    Any(Vec<Self>),
    Not(Box<Self>),
    Match { path: Vec<String>, operator: Operator, negated: bool, value: String },
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Token {
    /// A bare word or a number: a keyword, selector or value, depending on its position.
    Word(String),
    Text(String),
    /// `==`, `!=`, `(`, `)`, `[`, `]`, `.`
    Punctuation(&'static str),
}

/// The left or right side of an operator.
enum Operand {
    /// A selector's path and its original text, which is used if the operand turns out to be a value.
    Selector(Vec<String>, String),
    Text(String),
}

/// Parses an expression.
pub(super) fn parse(source: &str) -> Result<Expr, SyntaxError> {
    let mut parser = Parser { tokens: tokenize(source)?, at: 0, depth: 0, end: source.chars().count() + 1 };
    let parsed = parser.or_expr()?;
    match parser.peek() {
        None => Ok(parsed),
        Some(_) => Err(parser.error("expected \"and\", \"or\" or the end")),
    }
}

fn tokenize(source: &str) -> Result<Vec<(usize, Token)>, SyntaxError> {
    let mut lexer = Lexer { rest: source.chars().peekable(), column: 0 };
    let mut tokens = Vec::new();
    while let Some(first) = lexer.next() {
        let column = lexer.column;
        let token = match first {
            c if c.is_whitespace() => continue,
            '(' => Token::Punctuation("("),
            ')' => Token::Punctuation(")"),
            '[' => Token::Punctuation("["),
            ']' => Token::Punctuation("]"),
            '.' => Token::Punctuation("."),
            '=' | '!' if lexer.next() == Some('=') => Token::Punctuation(if first == '=' { "==" } else { "!=" }),
            '=' | '!' => return Err(SyntaxError { column, what: format!("expected {first}= here") }),
            '`' => Token::Text(lexer.raw()?),
            '"' => Token::Text(lexer.quoted()?),
            c if c.is_ascii_alphanumeric() || matches!(c, '_' | '-' | '/') => Token::Word(lexer.word(c)),
            other => {
                let what = format!("{other:?} cannot stand here; put values in double quotes");
                return Err(SyntaxError { column, what });
            }
        };
        tokens.push((column, token));
    }
    Ok(tokens)
}

/// The characters of an expression, with the current column.
struct Lexer<'a> {
    rest: Peekable<Chars<'a>>,
    column: usize,
}

impl Lexer<'_> {
    fn next(&mut self) -> Option<char> {
        self.column += 1;
        self.rest.next()
    }

    fn raw(&mut self) -> Result<String, SyntaxError> {
        let start = self.column;
        let mut text = String::new();
        loop {
            match self.next() {
                Some('`') => return Ok(text),
                Some(c) => text.push(c),
                None => return Err(unterminated(start, "raw string")),
            }
        }
    }

    fn quoted(&mut self) -> Result<String, SyntaxError> {
        let start = self.column;
        let mut text = String::new();
        loop {
            match self.next() {
                Some('"') => return Ok(text),
                Some('\\') => match self.next().and_then(unescape) {
                    Some(plain) => text.push(plain),
                    None => {
                        let what = r#"this escape is not known; there are \" \\ \n \r \t"#.to_owned();
                        return Err(SyntaxError { column: self.column, what });
                    }
                },
                Some(c) => text.push(c),
                None => return Err(unterminated(start, "string")),
            }
        }
    }

    /// A word or a number. In a number, a dot is a decimal point; in a word, it separates the parts of a selector.
    fn word(&mut self, first: char) -> String {
        let number = first.is_ascii_digit() || first == '-';
        let mut word = String::from(first);
        while let Some(c) =
            self.rest.next_if(|c| c.is_ascii_alphanumeric() || matches!(c, '_' | '/') || (number && *c == '.'))
        {
            self.column += 1;
            word.push(c);
        }
        word
    }
}

fn unterminated(column: usize, what: &str) -> SyntaxError {
    SyntaxError { column, what: format!("a {what} begins here and does not end") }
}

const fn unescape(escaped: char) -> Option<char> {
    match escaped {
        '"' | '\\' | '/' => Some(escaped),
        'n' => Some('\n'),
        'r' => Some('\r'),
        't' => Some('\t'),
        _ => None,
    }
}

fn is_identifier(word: &str) -> bool {
    word.starts_with(|c: char| c.is_ascii_alphabetic()) && !word.contains('/')
}

fn is_value(word: &str) -> bool {
    let number = word.strip_prefix('-').unwrap_or(word).starts_with(|c: char| c.is_ascii_digit());
    if number { word.parse::<f64>().is_ok() } else { word.starts_with(|c: char| c.is_ascii_alphabetic()) }
}

struct Parser {
    tokens: Vec<(usize, Token)>,
    at: usize,
    /// The number of enclosing parentheses and `not`s.
    depth: usize,
    end: usize,
}

impl Parser {
    fn peek(&self) -> Option<&Token> {
        self.tokens.get(self.at).map(|(_, token)| token)
    }

    fn error(&self, what: impl Into<String>) -> SyntaxError {
        let column = self.tokens.get(self.at).map_or(self.end, |(column, _)| *column);
        SyntaxError { column, what: what.into() }
    }

    fn eat_punctuation(&mut self, symbol: &'static str) -> bool {
        let found = matches!(self.peek(), Some(Token::Punctuation(found)) if *found == symbol);
        self.at += usize::from(found);
        found
    }

    fn eat_keyword(&mut self, keyword: &str) -> bool {
        let found = matches!(self.peek(), Some(Token::Word(word)) if word == keyword);
        self.at += usize::from(found);
        found
    }

    fn or_expr(&mut self) -> Result<Expr, SyntaxError> {
        let mut parts = vec![self.and_expr()?];
        while self.eat_keyword("or") {
            parts.push(self.and_expr()?);
        }
        Ok(if parts.len() == 1 { parts.remove(0) } else { Expr::Any(parts) })
    }

    fn and_expr(&mut self) -> Result<Expr, SyntaxError> {
        let mut parts = vec![self.not_expr()?];
        while self.eat_keyword("and") {
            parts.push(self.not_expr()?);
        }
        Ok(if parts.len() == 1 { parts.remove(0) } else { Expr::All(parts) })
    }

    fn not_expr(&mut self) -> Result<Expr, SyntaxError> {
        if self.depth > DEPTH_MAX {
            return Err(self.error(format!("more than {DEPTH_MAX} levels of parentheses and not")));
        }
        self.depth += 1;
        let parsed = if self.eat_keyword("not") {
            Expr::Not(Box::new(self.not_expr()?))
        } else if self.eat_punctuation("(") {
            let inner = self.or_expr()?;
            if !self.eat_punctuation(")") {
                return Err(self.error("expected \")\""));
            }
            inner
        } else {
            self.comparison()?
        };
        self.depth -= 1;
        Ok(parsed)
    }

    fn comparison(&mut self) -> Result<Expr, SyntaxError> {
        let start = self.at;
        let left = self.operand()?;

        if self.eat_punctuation("==") {
            return self.finish_comparison(start, left, Operator::Equal, false);
        }
        if self.eat_punctuation("!=") {
            return self.finish_comparison(start, left, Operator::Equal, true);
        }

        if self.eat_keyword("is") {
            let negated = self.eat_keyword("not");
            if !self.eat_keyword("empty") {
                return Err(self.error("expected \"empty\""));
            }
            let path = self.path(start, left)?;
            return Ok(Expr::Match { path, operator: Operator::Empty, negated, value: String::new() });
        }

        let negated = self.eat_keyword("not");
        if self.eat_keyword("contains") {
            return self.finish_comparison(start, left, Operator::Contains, negated);
        }
        if self.eat_keyword("matches") {
            return self.finish_comparison(start, left, Operator::Matches, negated);
        }
        if self.eat_keyword("in") {
            let value = self.value(start, left)?;
            let at = self.at;
            let right = self.operand()?;
            let path = self.path(at, right)?;
            return Ok(Expr::Match { path, operator: Operator::Contains, negated, value });
        }
        Err(self.error(NO_OPERATOR))
    }

    /// Parses the rest of a comparison that began with its selector.
    fn finish_comparison(
        &mut self,
        start: usize,
        left: Operand,
        operator: Operator,
        negated: bool,
    ) -> Result<Expr, SyntaxError> {
        let path = self.path(start, left)?;
        let at = self.at;
        let right = self.operand()?;
        let value = self.value(at, right)?;
        Ok(Expr::Match { path, operator, negated, value })
    }

    fn operand(&mut self) -> Result<Operand, SyntaxError> {
        let first = match self.peek() {
            Some(Token::Text(text)) => Operand::Text(text.clone()),
            Some(Token::Word(word)) => Operand::Selector(vec![word.clone()], word.clone()),
            _ => return Err(self.error("expected a selector or a value")),
        };
        self.at += 1;

        let Operand::Selector(mut path, mut written) = first else { return Ok(first) };
        loop {
            if self.eat_punctuation(".") {
                let Some(Token::Word(word)) = self.peek() else {
                    return Err(self.error("expected a name after the dot"));
                };
                written = written + "." + word;
                path.push(word.clone());
                self.at += 1;
            } else if self.eat_punctuation("[") {
                let Some(Token::Text(key)) = self.peek().cloned() else {
                    return Err(self.error("expected a key in double quotes"));
                };
                self.at += 1;
                if !self.eat_punctuation("]") {
                    return Err(self.error("expected \"]\""));
                }
                // A value cannot contain a key in brackets.
                written.clear();
                path.push(key);
            } else {
                return Ok(Operand::Selector(path, written));
            }
        }
    }

    fn path(&self, at: usize, operand: Operand) -> Result<Vec<String>, SyntaxError> {
        let column = self.tokens.get(at).map_or(self.end, |(column, _)| *column);
        let error = |what: &str| SyntaxError { column, what: what.to_owned() };
        match operand {
            Operand::Selector(path, _) if path.first().is_some_and(|word| is_identifier(word)) => Ok(path),
            Operand::Selector(..) => Err(error("a selector begins with a letter")),
            // A string that starts with a slash is a JSON pointer (RFC 6901).
            Operand::Text(text) => match text.strip_prefix('/') {
                Some(pointer) => {
                    Ok(pointer.split('/').map(|part| part.replace("~1", "/").replace("~0", "~")).collect())
                }
                None => Err(error("a selector has no quotes, or is a JSON pointer such as \"/Meta/version\"")),
            },
        }
    }

    fn value(&self, at: usize, operand: Operand) -> Result<String, SyntaxError> {
        let column = self.tokens.get(at).map_or(self.end, |(column, _)| *column);
        match operand {
            Operand::Text(text) => Ok(text),
            Operand::Selector(_, written) if is_value(&written) => Ok(written),
            Operand::Selector(..) => Err(SyntaxError { column, what: "put this value in double quotes".to_owned() }),
        }
    }
}
