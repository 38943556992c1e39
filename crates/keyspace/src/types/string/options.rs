//! Parses the options of SET, MSETEX and GETEX. The parser rejects conflicting options, but does
//! not validate their values.

use quorate_api::{Args, Reply};

use super::compare::Comparison;
use crate::context::expiry::TimeArg;
use crate::context::stop::EarlyExit;

/// The condition for setting a value.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Condition<'a> {
    /// No condition.
    #[default]
    None,
    /// NX.
    Absent,
    /// XX.
    Present,
    /// IFEQ and the like.
    Compared(Comparison<'a>),
}

/// What happens to the expiry.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Expiry<'a> {
    /// Not given: SET removes the expiry, GETEX keeps it.
    #[default]
    Unsaid,
    /// KEEPTTL.
    Keep,
    /// PERSIST.
    Persist,
    /// EX, PX, EXAT, PXAT.
    At(TimeArg<'a>),
}

/// The options of SET.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct SetOptions<'a> {
    pub(crate) condition: Condition<'a>,
    /// GET.
    pub(crate) get: bool,
    pub(crate) expiry: Expiry<'a>,
}

impl<'a> SetOptions<'a> {
    /// True when the command needs the old value.
    pub(crate) fn wants_string(&self) -> bool {
        self.get || matches!(self.condition, Condition::Compared(_))
    }

    /// The options from argument `at` on.
    pub(crate) fn parse(args: Args<'a>, mut at: usize) -> Result<Self, EarlyExit> {
        let mut options = Self::default();
        while let Some(word) = args.get(at) {
            at += 1;
            let next = args.get(at);
            if let Some((expiry, taken)) = parse_time(word, next, options.expiry) {
                options.expiry = expiry;
                at += taken;
                continue;
            }
            let is = |name: &str| word.eq_ignore_ascii_case(name.as_bytes());
            match (options.condition, options.expiry) {
                (Condition::None | Condition::Absent, _) if is("NX") => {
                    options.condition = Condition::Absent;
                }
                (Condition::None | Condition::Present, _) if is("XX") => {
                    options.condition = Condition::Present;
                }
                (_, Expiry::Unsaid | Expiry::Keep) if is("KEEPTTL") => {
                    options.expiry = Expiry::Keep;
                }
                _ if is("GET") => options.get = true,
                (Condition::None, _) => {
                    let comparison = next.and_then(|with| Comparison::parse(word, with));
                    options.condition = Condition::Compared(comparison.ok_or_else(Reply::syntax)?);
                    at += 1;
                }
                _ => return Err(Reply::syntax().into()),
            }
        }
        Ok(options)
    }
}

/// The option of GETEX, from argument 2 on.
pub(crate) fn parse_getex(args: Args<'_>) -> Result<Expiry<'_>, EarlyExit> {
    let mut found = Expiry::Unsaid;
    let mut at = 2;
    while let Some(word) = args.get(at) {
        at += 1;
        if let Some((expiry, taken)) = parse_time(word, args.get(at), found) {
            found = expiry;
            at += taken;
        } else if word.eq_ignore_ascii_case(b"PERSIST")
            && matches!(found, Expiry::Unsaid | Expiry::Persist)
        {
            found = Expiry::Persist;
        } else {
            return Err(Reply::syntax().into());
        }
    }
    Ok(found)
}

/// Parses EX, PX, EXAT or PXAT with its argument; also returns how many arguments were used. The
/// same option may be repeated (the last one counts), but not combined with another one.
fn parse_time<'a>(
    word: &[u8],
    next: Option<&'a [u8]>,
    before: Expiry<'_>,
) -> Option<(Expiry<'a>, usize)> {
    let new = TimeArg::of_option(word, next?)?;
    let compatible = match before {
        Expiry::Unsaid => true,
        Expiry::At(time) => time.unit == new.unit && time.origin == new.origin,
        Expiry::Keep | Expiry::Persist => false,
    };
    compatible.then_some((Expiry::At(new), 1))
}
