//! The characters that a place in a text can stand for, if shells and encoders have escaped it.
//!
//! The encoding is not known, so all readings count: `%26lt;` begins with `%`, `&` or `<`.

/// Maximum number of times that a character of a masked value can have been escaped.
const ESCAPE_LAYERS_MAX: u8 = 4;
/// Maximum number of digits or letters in the escape of a masked character.
const ESCAPE_WORD_MAX: usize = 8;

/// HTML's names of the characters from U+00A0 on.
const LATIN_1: &str = "nbsp iexcl cent pound curren yen brvbar sect uml copy ordf laquo not shy reg macr deg \
    plusmn sup2 sup3 acute micro para middot cedil sup1 ordm raquo frac14 frac12 frac34 iquest \
    Agrave Aacute Acirc Atilde Auml Aring AElig Ccedil Egrave Eacute Ecirc Euml Igrave Iacute \
    Icirc Iuml ETH Ntilde Ograve Oacute Ocirc Otilde Ouml times Oslash Ugrave Uacute Ucirc \
    Uuml Yacute THORN szlig agrave aacute acirc atilde auml aring aelig ccedil egrave eacute \
    ecirc euml igrave iacute icirc iuml eth ntilde ograve oacute ocirc otilde ouml divide \
    oslash ugrave uacute ucirc uuml yacute thorn yuml";
/// Further names of HTML, each followed by its character.
const PUNCTUATION: &str = "amp& lt< gt> quot\" apos' Tab\t NewLine\n excl! num# dollar$ percnt% lpar( rpar) ast* \
    plus+ comma, period. sol/ colon: semi; equals= quest? commat@ lsqb[ lbrack[ bsol\\ rsqb] \
    rbrack] Hat^ lowbar_ grave` lcub{ lbrace{ verbar| vert| rcub} rbrace} euro€";

/// One meaning of the bytes up to `end`.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct Reading {
    /// A byte or a code point: `\xe4` can be either.
    pub(crate) code: u32,
    pub(crate) end: usize,
}

/// Whether a byte can begin the escape of another character.
pub(crate) const fn begins_escape(byte: u8) -> bool {
    matches!(byte, b'\\' | b'%' | b'&' | b'+')
}

/// Reads escapes in the part of a stream that has arrived.
pub(crate) struct EscapeReader<'a> {
    pub(crate) text: &'a [u8],
    /// Whether a result depended on bytes after the end.
    pub(crate) needs_more: bool,
}

impl EscapeReader<'_> {
    /// Replaces the content of `found` with the readings at a place.
    pub(crate) fn read(&mut self, at: usize, found: &mut Vec<Reading>) {
        found.clear();
        self.read_layers(at, ESCAPE_LAYERS_MAX, found);
    }

    fn read_layers(&mut self, at: usize, layers: u8, found: &mut Vec<Reading>) {
        found.extend(self.byte(at).map(|byte| reading(byte, at + 1)));
        let mut expanded = 0;
        for _ in 0..layers {
            let layer = expanded..found.len();
            expanded = layer.end;
            for index in layer {
                let Reading { code, end } = found[index];
                match u8::try_from(code) {
                    Ok(b'\\') => self.after_backslash(end, layers - 1, found),
                    Ok(b'%') => found.extend(self.after_percent(end, layers - 1)),
                    Ok(b'&') => found.extend(self.after_ampersand(end, layers - 1)),
                    Ok(b'+') => found.push(reading(b' ', end)),
                    _ => {}
                }
            }
        }
    }

    fn byte(&mut self, at: usize) -> Option<u8> {
        self.needs_more |= at >= self.text.len();
        self.text.get(at).copied()
    }

    /// The end of a sign within an escape. An outer encoder can have escaped it, unlike letters and digits.
    fn sign(&mut self, at: usize, sign: u8, layers: u8) -> Option<usize> {
        let mut found = Vec::new();
        let (mut at, mut end) = (at, None);
        // Each layer can double the backslashes before it.
        for _ in 0..1 << ESCAPE_LAYERS_MAX {
            found.clear();
            self.read_layers(at, layers, &mut found);
            let end_of = |byte: u8| {
                found.iter().filter(|one| one.code == u32::from(byte)).map(|one| one.end).max()
            };
            end = end_of(sign).or(end);
            match end_of(b'\\') {
                Some(next) if end.is_none() || sign == b'\\' => at = next,
                _ => break,
            }
        }
        end
    }

    fn number(&mut self, at: usize, radix: u32, least: usize, most: usize) -> Option<Reading> {
        let (mut code, mut end) = (0_u32, at);
        while end < at + most
            && let Some(digit) = self.byte(end).and_then(|byte| char::from(byte).to_digit(radix))
        {
            code = code.checked_mul(radix)?.checked_add(digit)?;
            end += 1;
        }
        (end >= at + least).then_some(Reading { code, end })
    }

    fn after_backslash(&mut self, at: usize, layers: u8, found: &mut Vec<Reading>) {
        let next = at + 1;
        let one = match self.byte(at) {
            Some(b'x') => self.number(next, 16, 1, 2).or_else(|| self.braced(next, layers)),
            Some(b'u') => self.utf16(next, b'\\', layers).or_else(|| self.braced(next, layers)),
            Some(b'U') => self.number(next, 16, 8, 8),
            Some(digit @ b'0'..=b'7') => {
                // `echo -e` has a zero before the three digits.
                if digit == b'0' {
                    found.extend(self.number(next, 8, 3, 3));
                }
                self.number(at, 8, 1, 3)
            }
            Some(b'e' | b'E') => Some(reading(0x1b, next)),
            Some(byte) if byte == b' ' || byte.is_ascii_punctuation() => Some(reading(byte, next)),
            Some(byte) => {
                let control = b"abtnvfr".iter().zip(7..).find(|(letter, _)| **letter == byte);
                control.map(|(_, code)| reading(code, next))
            }
            None => None,
        };
        found.extend(one);
    }

    fn braced(&mut self, at: usize, layers: u8) -> Option<Reading> {
        let start = self.sign(at, b'{', layers)?;
        let Reading { code, end } = self.number(start, 16, 1, ESCAPE_WORD_MAX)?;
        self.sign(end, b'}', layers).map(|end| Reading { code, end })
    }

    /// Four digits, and the second escape of a surrogate pair, which begins with `sign` too.
    fn utf16(&mut self, at: usize, sign: u8, layers: u8) -> Option<Reading> {
        let high = self.number(at, 16, 4, 4)?;
        if !(0xd800..0xdc00).contains(&high.code) {
            return Some(high);
        }
        let letter = self.sign(high.end, sign, layers)?;
        self.byte(letter).filter(|byte| *byte == b'u')?;
        let low = self.number(letter + 1, 16, 4, 4)?;
        let code = 0x1_0000 + ((high.code - 0xd800) << 10) + low.code.checked_sub(0xdc00)?;
        Some(Reading { code, ..low })
    }

    fn after_percent(&mut self, at: usize, layers: u8) -> Option<Reading> {
        match self.byte(at)? {
            b'%' => Some(reading(b'%', at + 1)),
            b'u' => self.utf16(at + 1, b'%', layers),
            _ => self.number(at, 16, 2, 2),
        }
    }

    fn after_ampersand(&mut self, at: usize, layers: u8) -> Option<Reading> {
        if let Some(start) = self.sign(at, b'#', layers) {
            let Reading { code, end } = match self.byte(start)? {
                b'x' | b'X' => self.number(start + 1, 16, 1, ESCAPE_WORD_MAX)?,
                _ => self.number(start, 10, 1, ESCAPE_WORD_MAX)?,
            };
            let end = self.sign(end, b';', layers).unwrap_or(end);
            return Some(Reading { code, end });
        }
        let mut places = at..=at + ESCAPE_WORD_MAX;
        let after =
            places.find(|at| !self.byte(*at).is_some_and(|byte| byte.is_ascii_alphanumeric()))?;
        let name =
            str::from_utf8(self.text.get(at..after)?).ok().filter(|name| !name.is_empty())?;
        let end = self.sign(after, b';', layers)?;
        entity(name).map(|code| Reading { code, end })
    }
}

fn reading(byte: u8, end: usize) -> Reading {
    let code = byte.into();
    Reading { code, end }
}

fn entity(name: &str) -> Option<u32> {
    let sign =
        PUNCTUATION.split(' ').find_map(|entry| entry.strip_prefix(name)?.parse::<char>().ok());
    sign.map(u32::from).or_else(|| {
        LATIN_1.split(' ').zip(0xa0..).find(|(known, _)| *known == name).map(|(_, code)| code)
    })
}
