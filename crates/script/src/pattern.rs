//! Implements Lua's pattern matching with step counting, so that a slow match can be interrupted.
//!
//! Lua's own C implementation does not count its work, and a long pattern can overflow its stack.

use std::ops::Range;

/// The deepest recursion, as in later versions of Lua. Each level uses the thread's stack.
const DEPTH_MAX: usize = 200;
/// The maximum number of captures, as in Lua.
const CAPTURES_MAX: usize = 32;
/// Steps are reported in batches of at least this many. A match with fewer steps goes unreported,
/// since it costs no more than the call itself.
const REPORTED_STEPS_MIN: usize = 128;

/// Why matching failed.
#[derive(Debug)]
pub(crate) enum Failure<E> {
    /// The pattern is malformed. The text is Lua's.
    Pattern(&'static str),
    /// The host has stopped the script.
    Stopped(E),
}

impl<E> From<&'static str> for Failure<E> {
    fn from(why: &'static str) -> Self {
        Self::Pattern(why)
    }
}

/// A capture during matching.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Capture {
    Open(usize),
    Closed(usize, usize),
    /// The position capture `()`.
    Position(usize),
}

/// A capture as the script gets it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum CaptureValue {
    Text(Range<usize>),
    Position(usize),
}

/// The state of matching one pattern against one text.
pub(crate) struct Matcher<'a, E> {
    text: &'a [u8],
    pattern: &'a [u8],
    captures: Vec<Capture>,
    depth: usize,
    steps: usize,
    /// A callback that receives the number of steps taken, and may stop the match.
    go_on: &'a mut dyn FnMut(usize) -> Result<(), E>,
}

type MatchResult<T, E> = Result<T, Failure<E>>;

impl<'a, E> Matcher<'a, E> {
    pub(crate) fn new(
        text: &'a [u8],
        pattern: &'a [u8],
        go_on: &'a mut dyn FnMut(usize) -> Result<(), E>,
    ) -> Self {
        Self { text, pattern, captures: Vec::new(), depth: 0, steps: 0, go_on }
    }

    /// The range of the first match at or after `from`. An anchored match begins at `from`.
    pub(crate) fn find(
        &mut self,
        from: usize,
        anchored: bool,
    ) -> MatchResult<Option<Range<usize>>, E> {
        let first = if anchored || from > self.text.len() { None } else { self.first_item()? };
        let mut start = from;
        while start <= self.text.len() {
            if let Some(Range { start: p, end }) = first {
                start += self.run_length(start, p, end, false)?;
            }
            self.captures.clear();
            self.depth = 0;
            if let Some(end) = self.matches(start, 0)? {
                return Ok(Some(start..end));
            }
            if anchored {
                break;
            }
            start += 1;
        }
        Ok(None)
    }

    /// Returns the position in the pattern of the character, class or set that every match begins
    /// with, if there is one.
    fn first_item(&mut self) -> MatchResult<Option<Range<usize>>, E> {
        let p = usize::from(self.at(0) == Some(b'('));
        if let (None | Some(b'(' | b')' | b'$'), _)
        | (Some(b'%'), Some(b'b' | b'f' | b'0'..=b'9')) = (self.at(p), self.at(p + 1))
        {
            return Ok(None);
        }
        let end = self.class_end(p)?;
        Ok((!matches!(self.at(end), Some(b'?' | b'*' | b'-'))).then_some(p..end))
    }

    /// Counts the consecutive characters from `s` that match the item between `p` and `end`, or
    /// that do not match it if `fits` is false.
    fn run_length(&mut self, s: usize, p: usize, end: usize, fits: bool) -> MatchResult<usize, E> {
        // A set is slow to test, so fewer characters are tested between two reports.
        let is_set = end - p > 2;
        let chunk_bytes =
            if is_set { REPORTED_STEPS_MIN.div_ceil(end - p) } else { REPORTED_STEPS_MIN };
        let mut length = 0;
        for chunk in self.text.get(s..).unwrap_or_default().chunks(chunk_bytes) {
            let mut bytes = chunk.iter().copied();
            let other = match (self.at(p), self.at(p + 1)) {
                (Some(b'.'), _) => (!fits).then_some(0),
                (Some(b'%'), Some(class)) => bytes.position(|byte| in_class(byte, class) != fits),
                (Some(b'['), _) => bytes.position(|byte| self.in_set(byte, p, end - 1) != fits),
                (plain, _) => bytes.position(|byte| (plain == Some(byte)) != fits),
            };
            let count = other.unwrap_or(chunk.len());
            self.step(count * (end - p))?;
            length += count;
            if other.is_some() {
                break;
            }
        }
        Ok(length)
    }

    /// The captures of the last match, or the whole match if there are none.
    pub(crate) fn found(
        &self,
        whole: &Range<usize>,
    ) -> MatchResult<impl Iterator<Item = CaptureValue> + Clone, E> {
        if self.captures.iter().any(|capture| matches!(capture, Capture::Open(_))) {
            return Err("unfinished capture".into());
        }
        let whole = self.captures.is_empty().then(|| CaptureValue::Text(whole.clone()));
        Ok(whole.into_iter().chain(self.captures.iter().map(|capture| match *capture {
            Capture::Closed(from, to) => CaptureValue::Text(from..to),
            Capture::Open(at) | Capture::Position(at) => CaptureValue::Position(at + 1),
        })))
    }

    /// Whether the pattern has captures; known after a match.
    pub(crate) fn has_captures(&self) -> bool {
        !self.captures.is_empty()
    }

    #[inline]
    fn step(&mut self, steps: usize) -> MatchResult<(), E> {
        self.steps += steps;
        if self.steps < REPORTED_STEPS_MIN {
            return Ok(());
        }
        (self.go_on)(std::mem::take(&mut self.steps)).map_err(Failure::Stopped)
    }

    fn at(&self, place: usize) -> Option<u8> {
        self.pattern.get(place).copied()
    }

    /// Matches the pattern from offset `p` against the text from offset `s`, and returns the
    /// match's end.
    fn matches(&mut self, s: usize, p: usize) -> MatchResult<Option<usize>, E> {
        if self.depth >= DEPTH_MAX {
            return Err("pattern too complex".into());
        }
        self.depth += 1;
        let end = self.run(s, p);
        self.depth -= 1;
        end
    }

    fn run(&mut self, mut s: usize, mut p: usize) -> MatchResult<Option<usize>, E> {
        loop {
            self.step(1)?;
            let Some(byte) = self.at(p) else { return Ok(Some(s)) };
            match (byte, self.at(p + 1)) {
                (b'(', Some(b')')) => return self.open(Capture::Position(s), s, p + 2),
                (b'(', _) => return self.open(Capture::Open(s), s, p + 1),
                (b')', _) => return self.close(s, p + 1),
                (b'$', None) => return Ok((s == self.text.len()).then_some(s)),
                (b'%', Some(b'b')) => {
                    let Some(end) = self.balance(s, p + 2)? else { return Ok(None) };
                    (s, p) = (end, p + 4);
                    continue;
                }
                (b'%', Some(b'f')) => {
                    p += 2;
                    if self.at(p) != Some(b'[') {
                        return Err("missing '[' after '%f' in pattern".into());
                    }
                    let end = self.class_end(p)?;
                    let previous =
                        s.checked_sub(1).and_then(|at| self.text.get(at)).copied().unwrap_or(0);
                    let next = self.text.get(s).copied().unwrap_or(0);
                    if self.in_set(previous, p, end - 1) || !self.in_set(next, p, end - 1) {
                        return Ok(None);
                    }
                    p = end;
                    continue;
                }
                (b'%', Some(digit @ b'0'..=b'9')) => {
                    let Some(end) = self.again(s, digit)? else { return Ok(None) };
                    (s, p) = (end, p + 2);
                    continue;
                }
                _ => {}
            }
            let end = self.class_end(p)?;
            match self.at(end) {
                Some(b'?') => {
                    if self.single(s, p, end)
                        && let Some(end) = self.matches(s + 1, end + 1)?
                    {
                        return Ok(Some(end));
                    }
                    p = end + 1;
                }
                Some(b'*') => return self.longest(s, p, end),
                Some(b'+') if self.single(s, p, end) => return self.longest(s + 1, p, end),
                Some(b'-') => return self.shortest(s, p, end),
                Some(b'+') => return Ok(None),
                _ if self.single(s, p, end) => (s, p) = (s + 1, end),
                _ => return Ok(None),
            }
        }
    }

    /// Greedy repetition: tries the longest run first.
    fn longest(&mut self, s: usize, p: usize, end: usize) -> MatchResult<Option<usize>, E> {
        let count = self.run_length(s, p, end, true)?;
        for count in (0..=count).rev() {
            if let Some(end) = self.matches(s + count, end + 1)? {
                return Ok(Some(end));
            }
        }
        Ok(None)
    }

    /// Lazy repetition: tries the shortest run first.
    fn shortest(&mut self, mut s: usize, p: usize, end: usize) -> MatchResult<Option<usize>, E> {
        loop {
            if let Some(end) = self.matches(s, end + 1)? {
                return Ok(Some(end));
            }
            if !self.single(s, p, end) {
                return Ok(None);
            }
            self.step(end - p)?;
            s += 1;
        }
    }

    fn open(&mut self, capture: Capture, s: usize, p: usize) -> MatchResult<Option<usize>, E> {
        if self.captures.len() >= CAPTURES_MAX {
            return Err("too many captures".into());
        }
        let level = self.captures.len();
        self.captures.push(capture);
        let end = self.matches(s, p)?;
        if end.is_none() {
            self.captures.truncate(level);
        }
        Ok(end)
    }

    fn close(&mut self, s: usize, p: usize) -> MatchResult<Option<usize>, E> {
        let open = self.captures.iter().rposition(|capture| matches!(capture, Capture::Open(_)));
        let Some((level, Capture::Open(from))) =
            open.and_then(|at| Some((at, *self.captures.get(at)?)))
        else {
            return Err("invalid pattern capture".into());
        };
        self.set(level, Capture::Closed(from, s));
        let end = self.matches(s, p)?;
        if end.is_none() {
            self.set(level, Capture::Open(from));
        }
        Ok(end)
    }

    fn set(&mut self, level: usize, capture: Capture) {
        if let Some(at) = self.captures.get_mut(level) {
            *at = capture;
        }
    }

    /// Matches `%bxy`: the text from an `x` to its balancing `y`.
    fn balance(&mut self, s: usize, p: usize) -> MatchResult<Option<usize>, E> {
        let (Some(open), Some(close)) = (self.at(p), self.at(p + 1)) else {
            return Err("unbalanced pattern".into());
        };
        if self.text.get(s) != Some(&open) {
            return Ok(None);
        }
        let mut inside = 1;
        for at in s + 1..self.text.len() {
            self.step(1)?;
            match self.text.get(at) {
                Some(byte) if *byte == close => {
                    inside -= 1;
                    if inside == 0 {
                        return Ok(Some(at + 1));
                    }
                }
                Some(byte) if *byte == open => inside += 1,
                _ => {}
            }
        }
        Ok(None)
    }

    /// `%1`: matches an earlier capture again.
    fn again(&mut self, s: usize, digit: u8) -> MatchResult<Option<usize>, E> {
        let capture = usize::from(digit).checked_sub(usize::from(b'1'));
        let Some(Capture::Closed(from, to)) = capture.and_then(|at| self.captures.get(at)) else {
            return Err("invalid capture index".into());
        };
        let found = self.text.get(*from..*to).unwrap_or_default();
        let rest = self.text.get(s..).unwrap_or_default();
        self.step(found.len() / 16)?;
        Ok(rest.starts_with(found).then_some(s + found.len()))
    }

    /// The position after the character, class or set at `p`.
    #[inline]
    fn class_end(&mut self, p: usize) -> MatchResult<usize, E> {
        match self.at(p) {
            Some(b'%') if self.at(p + 1).is_none() => {
                Err("malformed pattern (ends with '%')".into())
            }
            Some(b'%') => Ok(p + 2),
            Some(b'[') => {
                let mut at = p + 1 + usize::from(self.at(p + 1) == Some(b'^'));
                // A `]` that comes first is a member of the set, and does not close it.
                loop {
                    self.step(1)?;
                    let byte = self.at(at).ok_or("malformed pattern (missing ']')")?;
                    at += 1;
                    if byte == b'%' {
                        at += 1;
                    }
                    if self.at(at) == Some(b']') {
                        return Ok(at + 1);
                    }
                }
            }
            _ => Ok(p + 1),
        }
    }

    /// Returns whether the character at `s` matches the pattern item between `p` and `end`.
    #[inline]
    fn single(&self, s: usize, p: usize, end: usize) -> bool {
        let Some(byte) = self.text.get(s).copied() else { return false };
        match (self.at(p), self.at(p + 1)) {
            (Some(b'.'), _) => true,
            (Some(b'%'), Some(class)) => in_class(byte, class),
            (Some(b'['), _) => self.in_set(byte, p, end - 1),
            (Some(plain), _) => plain == byte,
            (None, _) => false,
        }
    }

    /// Returns whether the set between the brackets at `p` and `end` contains `byte`.
    fn in_set(&self, byte: u8, mut p: usize, end: usize) -> bool {
        let inside = self.at(p + 1) != Some(b'^');
        if !inside {
            p += 1;
        }
        p += 1;
        while p < end {
            let (first, second, third) = (self.at(p), self.at(p + 1), self.at(p + 2));
            let fits = match (first, second, third) {
                (Some(b'%'), Some(class), _) => {
                    p += 2;
                    in_class(byte, class)
                }
                (Some(low), Some(b'-'), Some(high)) if p + 2 < end => {
                    p += 3;
                    (low..=high).contains(&byte)
                }
                _ => {
                    p += 1;
                    first == Some(byte)
                }
            };
            if fits {
                return inside;
            }
        }
        !inside
    }
}

/// Whether `byte` is in a class like `%d`. An upper-case letter negates the class.
#[inline]
fn in_class(byte: u8, class: u8) -> bool {
    let bit = letter_bit(class);
    if bit & CLASS_LETTERS == 0 {
        return class == byte;
    }
    let classes = CLASSES.get(usize::from(byte)).copied().unwrap_or_default();
    (classes & bit != 0) != class.is_ascii_uppercase()
}

/// A bit set of the letters that name a character class, such as the `d` of `%d`. Every class
/// contains at least one of the sample characters below.
const CLASS_LETTERS: u32 = classes_of(b'a')
    | classes_of(b'A')
    | classes_of(b'0')
    | classes_of(b'.')
    | classes_of(b' ')
    | classes_of(0);

/// For each byte, a bit set of the character classes that contain the byte. With this table, a
/// class test needs no branch that depends on the class.
static CLASSES: [u32; 256] = {
    let (mut classes, mut byte) = ([0; 256], 0_u8);
    #[expect(clippy::indexing_slicing, reason = "the compiler refuses a bad index")]
    while byte.is_ascii() {
        classes[byte as usize] = classes_of(byte);
        byte += 1;
    }
    classes
};

/// Returns the bit of a letter in either case, or 0 for any other character.
const fn letter_bit(letter: u8) -> u32 {
    if letter.is_ascii_alphabetic() { 1 << (letter & 31) } else { 0 }
}

const fn classes_of(byte: u8) -> u32 {
    const fn bit_if(letter: u8, is_member: bool) -> u32 {
        if is_member { letter_bit(letter) } else { 0 }
    }
    bit_if(b'a', byte.is_ascii_alphabetic())
        | bit_if(b'c', byte.is_ascii_control())
        | bit_if(b'd', byte.is_ascii_digit())
        | bit_if(b'l', byte.is_ascii_lowercase())
        | bit_if(b'p', byte.is_ascii_punctuation())
        | bit_if(b's', byte.is_ascii_whitespace() || byte == 0x0B)
        | bit_if(b'u', byte.is_ascii_uppercase())
        | bit_if(b'w', byte.is_ascii_alphanumeric())
        | bit_if(b'x', byte.is_ascii_hexdigit())
        | bit_if(b'z', byte == 0)
}
