//! Parses as much of protobuf's text format as CEL's conformance tests use. It panics on a
//! malformed file.

/// A parsed value. A scalar has only `bytes`, and a message has only `fields`.
#[derive(Default)]
pub(crate) struct Node {
    pub(crate) bytes: Vec<u8>,
    pub(crate) fields: Vec<(String, Node)>,
}

impl Node {
    pub(crate) fn all(&self, name: &str) -> impl Iterator<Item = &Self> {
        self.fields.iter().filter(move |field| field.0 == name).map(|field| &field.1)
    }

    pub(crate) fn get(&self, name: &str) -> Option<&Self> {
        self.all(name).next()
    }

    pub(crate) fn text(&self) -> &str {
        str::from_utf8(&self.bytes).expect("UTF-8")
    }
}

/// Reads fields up to a closing brace or the end.
pub(crate) fn message(input: &mut &[u8]) -> Node {
    let mut node = Node::default();
    while !matches!(peek(input), None | Some(b'}')) {
        let name = String::from_utf8_lossy(word(input)).into_owned();
        let mut value = Node::default();
        match peek(input) {
            Some(b'{') => {
                input.split_off_first();
                value = message(input);
            }
            Some(b'"' | b'\'') => {
                while let Some(b'"' | b'\'') = peek(input) {
                    string(input, &mut value.bytes);
                }
            }
            _ => value.bytes = word(input).into(),
        }
        node.fields.push((name, value));
    }
    input.split_off_first();
    node
}

fn take<'a>(input: &mut &'a [u8], most: usize, wanted: impl Fn(&u8) -> bool) -> &'a [u8] {
    let length = input.iter().take(most).take_while(|byte| wanted(byte)).count();
    input.split_off(..length).unwrap_or_default()
}

fn is_separator(byte: &u8) -> bool {
    byte.is_ascii_whitespace() || b":,;".contains(byte)
}

/// Skips separators and comments, and returns the next byte without consuming it.
fn peek(input: &mut &[u8]) -> Option<u8> {
    loop {
        take(input, usize::MAX, is_separator);
        if !input.starts_with(b"#") {
            return input.first().copied();
        }
        take(input, usize::MAX, |byte| *byte != b'\n');
    }
}

fn word<'a>(input: &mut &'a [u8]) -> &'a [u8] {
    take(input, usize::MAX, |byte| !is_separator(byte) && !b"{}".contains(byte))
}

fn string(input: &mut &[u8], bytes: &mut Vec<u8>) {
    let quote = *input.split_off_first().expect("a quote");
    loop {
        match *input.split_off_first().expect("a closing quote") {
            byte if byte == quote => return,
            b'\\' => escape(input, bytes),
            byte => bytes.push(byte),
        }
    }
}

fn escape(input: &mut &[u8], bytes: &mut Vec<u8>) {
    if input[0].is_ascii_digit() {
        return bytes.push(number(input, 3, 8) as u8);
    }
    match *input.split_off_first().expect("an escape") {
        b'x' | b'X' => bytes.push(number(input, 2, 16) as u8),
        letter @ (b'u' | b'U') => {
            let code = number(input, if letter == b'u' { 4 } else { 8 }, 16);
            bytes.extend(char::from_u32(code).expect("a character").to_string().bytes());
        }
        other => {
            // `\a`, `\b`, `\t`, `\n`, `\v`, `\f` and `\r` stand for the character codes 7 to 13.
            let control = b"abtnvfr".iter().zip(7..).find(|(letter, _)| **letter == other);
            bytes.push(control.map_or(other, |(_, code)| code));
        }
    }
}

fn number(input: &mut &[u8], most: usize, radix: u32) -> u32 {
    let digits = take(input, most, |byte| char::from(*byte).is_digit(radix));
    u32::from_str_radix(&String::from_utf8_lossy(digits), radix).expect("digits")
}
