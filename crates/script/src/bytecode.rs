//! Analyzes the Lua 5.1 bytecode of a library to determine whether its functions can modify state
//! that a later call would see.
//!
//! Globals are read-only, so a function can reach persistent values only through the local
//! variables of the library's top-level code. The function can modify state by assigning to such a
//! variable, or by writing to a table that the variable holds. The analysis accepts only top-level
//! code without loops, branches or calls to the library's own functions, because the value of each
//! variable then follows directly from the instructions. Code that the analysis does not understand
//! is treated as stateful, which makes calls slower but never incorrect.

/// The results of analyzing a library's bytecode.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Analysis {
    /// Whether no function can modify the values that the top-level code has created.
    pub(crate) is_stateless: bool,
    /// The length of the longest string constant.
    pub(crate) constant_bytes: usize,
}

/// Examines the dump of a chunk.
pub(crate) fn examine(dump: &[u8]) -> Analysis {
    let examined = DumpReader::open(dump).and_then(|mut dump| {
        let is_stateless = is_stateless(&dump.prototype()?).unwrap_or(false);
        Some(Analysis { is_stateless, constant_bytes: dump.constant_bytes })
    });
    examined.unwrap_or(Analysis { is_stateless: false, constant_bytes: dump.len() })
}

/// The opcodes, as numbered in Lua's `lopcodes.h`.
const MOVE: u32 = 0;
const LOADK: u32 = 1;
const LOADBOOL: u32 = 2;
const LOADNIL: u32 = 3;
const GETUPVAL: u32 = 4;
const GETGLOBAL: u32 = 5;
const GETTABLE: u32 = 6;
const SETUPVAL: u32 = 8;
const SETTABLE: u32 = 9;
const NEWTABLE: u32 = 10;
/// The operations from `ADD` to `CONCAT` compute a number, a boolean or a string.
const ADD: u32 = 12;
const CONCAT: u32 = 21;
const LEN: u32 = 20;
const CALL: u32 = 28;
const TAILCALL: u32 = 29;
const RETURN: u32 = 30;
const SETLIST: u32 = 34;
const CLOSURE: u32 = 36;

/// Operands below this number name a register, and all others a constant.
const REGISTERS: usize = 256;

/// A Lua instruction, with the layout `B (9 bits) | C (9) | A (8) | operation (6)`.
#[derive(Clone, Copy, Debug)]
struct Instruction(u32);

impl Instruction {
    fn operation(self) -> u32 {
        self.0 & 0x3f
    }

    fn a(self) -> usize {
        (self.0 >> 6 & 0xff) as usize
    }

    fn b(self) -> usize {
        (self.0 >> 23) as usize
    }

    fn c(self) -> usize {
        (self.0 >> 14 & 0x1ff) as usize
    }

    /// B and C as one number.
    fn bx(self) -> usize {
        (self.0 >> 14) as usize
    }

    /// Returns true if this instruction replaces the table in `register` with one of its fields, or
    /// with its length.
    fn looks_into(self, register: usize) -> bool {
        matches!(self.operation(), GETTABLE | LEN) && self.a() == register && self.b() == register
    }
}

/// The strongest use that a function, or a function nested in it, makes of an upvalue.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum UpvalueUse {
    /// The function at most reads fields of the value.
    LooksInto,
    /// The function obtains the value itself, and may do anything with it.
    Takes,
    Assigns,
}

/// A compiled function.
struct Prototype {
    code: Vec<Instruction>,
    /// For each nested function: how it uses each of its upvalues.
    inner: Vec<Vec<UpvalueUse>>,
    upvalues: usize,
}

impl Prototype {
    fn uses(&self) -> Option<Vec<UpvalueUse>> {
        let mut uses = vec![UpvalueUse::LooksInto; self.upvalues];
        let mut note =
            |at: usize, new: UpvalueUse| uses.get_mut(at).map(|old| *old = new.max(*old));
        let mut code = self.code.iter().copied().peekable();
        while let Some(now) = code.next() {
            match now.operation() {
                GETUPVAL if !code.peek()?.looks_into(now.a()) => note(now.b(), UpvalueUse::Takes)?,
                SETUPVAL => note(now.b(), UpvalueUse::Assigns)?,
                // The next word is an operand of `SETLIST`, not an instruction.
                SETLIST if now.c() == 0 => drop(code.next()),
                // One instruction follows for each upvalue, and says where it comes from.
                CLOSURE => {
                    for (used, from) in self.inner.get(now.bx())?.iter().zip(&mut code) {
                        if from.operation() == GETUPVAL {
                            note(from.b(), *used)?;
                        }
                    }
                }
                _ => {}
            }
        }
        Some(uses)
    }
}

/// What a register of the top level holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum RegisterValue {
    /// Nil, a boolean, a number, a string or a function.
    Constant,
    /// The table `redis`.
    Redis,
    /// A field of the table `redis`. The `redis.*` functions never call a function that is passed
    /// to them.
    OfRedis,
    /// A table that the top-level code has created, numbered in order of creation.
    Table(usize),
}

/// Simulates the top-level code to decide whether the library is stateless. Returns `None` if the
/// code does something that the analysis does not understand.
fn is_stateless(top: &Prototype) -> Option<bool> {
    let mut registers = [RegisterValue::Constant; REGISTERS];
    let mut captured = [None; REGISTERS];
    // For each table that the top-level code has created: whether it may contain another table.
    let mut is_nested: Vec<bool> = Vec::new();
    let mut code = top.code.iter().copied();
    loop {
        let now = code.next()?;
        let held = |at: usize| registers.get(at).copied().unwrap_or(RegisterValue::Constant);
        let is_table = |at: usize| matches!(held(at), RegisterValue::Table(_));
        let result = match now.operation() {
            MOVE => held(now.b()),
            LOADK | ADD..=CONCAT => RegisterValue::Constant,
            LOADBOOL if now.c() == 0 => RegisterValue::Constant,
            GETGLOBAL => RegisterValue::Redis,
            GETTABLE => match held(now.b()) {
                RegisterValue::Table(table) => {
                    (!*is_nested.get(table)?).then_some(RegisterValue::Constant)?
                }
                RegisterValue::Redis => RegisterValue::OfRedis,
                // Indexing a string may yield any string function, such as `gmatch`.
                RegisterValue::OfRedis | RegisterValue::Constant => RegisterValue::Constant,
            },
            NEWTABLE => {
                is_nested.push(false);
                RegisterValue::Table(is_nested.len() - 1)
            }
            SETTABLE | SETLIST => {
                let RegisterValue::Table(table) = held(now.a()) else { return None };
                *is_nested.get_mut(table)? |= match now.operation() {
                    SETTABLE => is_table(now.b()) || is_table(now.c()),
                    _ if now.b() == 0 || now.c() == 0 => return None,
                    _ => (1..=now.b()).any(|nth| is_table(now.a() + nth)),
                };
                continue;
            }
            LOADNIL => {
                registers.get_mut(now.a()..=now.b())?.fill(RegisterValue::Constant);
                continue;
            }
            // The `redis.*` functions return nothing to top-level code, and the registers from the
            // called function upwards hold no local variables, so those registers can be reset.
            CALL | TAILCALL if held(now.a()) == RegisterValue::OfRedis => {
                registers.get_mut(now.a()..)?.fill(RegisterValue::Constant);
                continue;
            }
            CLOSURE => {
                for (used, from) in top.inner.get(now.bx())?.iter().zip(&mut code) {
                    let most = captured.get_mut(from.b())?;
                    *most = Some(*used).max(*most);
                }
                RegisterValue::Constant
            }
            RETURN => break,
            _ => return None,
        };
        *registers.get_mut(now.a())? = result;
    }
    // The library's functions run only after the top-level code has ended, so only the final value
    // of each captured variable matters.
    Some(captured.into_iter().zip(registers).all(|variable| match variable {
        (Some(UpvalueUse::Assigns), _) | (Some(UpvalueUse::Takes), RegisterValue::Table(_)) => {
            false
        }
        (Some(UpvalueUse::LooksInto), RegisterValue::Table(table)) => {
            is_nested.get(table) == Some(&false)
        }
        _ => true,
    }))
}

/// The unread rest of a dump written by Lua's `ldump.c`. Numbers have this machine's sizes and byte
/// order.
struct DumpReader<'a> {
    rest: &'a [u8],
    constant_bytes: usize,
}

impl<'a> DumpReader<'a> {
    const INT_BYTES: usize = 4;

    fn open(dump: &'a [u8]) -> Option<Self> {
        let order = u8::from(cfg!(target_endian = "little"));
        let size_bytes = u8::try_from(size_of::<usize>()).ok()?;
        let rest = dump.strip_prefix(b"\x1bLua\x51\0")?;
        Some(Self { rest: rest.strip_prefix(&[order, 4, size_bytes, 4, 8, 0])?, constant_bytes: 0 })
    }

    fn take(&mut self, bytes: usize) -> Option<&'a [u8]> {
        self.rest.split_off(..bytes)
    }

    fn number(&mut self, bytes: usize) -> Option<usize> {
        let digits = self.take(bytes)?.iter();
        let append = |number: usize, digit: &u8| number << 8 | usize::from(*digit);
        let is_little = cfg!(target_endian = "little");
        Some(if is_little { digits.rfold(0, append) } else { digits.fold(0, append) })
    }

    /// Skips a string, and returns its length.
    fn string(&mut self) -> Option<usize> {
        let bytes = self.number(size_of::<usize>())?;
        self.take(bytes).map(<[u8]>::len)
    }

    /// Reads a count, followed by that many items.
    fn list<T>(&mut self, mut item: impl FnMut(&mut Self) -> Option<T>) -> Option<Vec<T>> {
        (0..self.number(Self::INT_BYTES)?).map(|_| item(self)).collect()
    }

    /// Reads one function. The recursion is bounded, because the compiler limits how deeply
    /// functions are nested.
    fn prototype(&mut self) -> Option<Prototype> {
        let (_source, _lines) = (self.string()?, self.take(2 * Self::INT_BYTES)?);
        let (upvalues, _frame) = (self.number(1)?, self.take(3)?);
        let code = self.list(|dump| u32::try_from(dump.number(4)?).ok().map(Instruction))?;
        self.list(Self::constant)?;
        let inner = self.list(|dump| dump.prototype()?.uses())?;
        // Skip the debug information: line numbers, local variables and upvalue names.
        self.list(|dump| dump.take(Self::INT_BYTES).map(drop))?;
        self.list(|dump| dump.string().and_then(|_| dump.take(2 * Self::INT_BYTES)).map(drop))?;
        self.list(|dump| dump.string().map(drop))?;
        Some(Prototype { code, inner, upvalues })
    }

    fn constant(&mut self) -> Option<()> {
        const NIL: usize = 0;
        const BOOLEAN: usize = 1;
        const NUMBER: usize = 3;
        const STRING: usize = 4;
        match self.number(1)? {
            NIL => {}
            BOOLEAN => drop(self.take(1)?),
            NUMBER => drop(self.take(8)?),
            STRING => self.constant_bytes = self.string()?.max(self.constant_bytes),
            _ => return None,
        }
        Some(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn examined(text: &str) -> Analysis {
        examine(&mlua::Lua::new().load(text).into_function().unwrap().dump(false))
    }

    #[test]
    fn a_library_with_only_constants_helpers_and_read_only_tables_is_stateless() {
        for text in [
            "redis.register_function('f', function() local n = 0 n = n + 1 return {n} end)",
            "local A, B, C = 2 ^ 10, 'x' .. redis.REDIS_VERSION, true
             local function helper(t) t.n = A return helper(B) end
             local register = redis.register_function
             register{function_name = 'f', callback = helper, flags = {'no-writes'}}
             local function later() return C end
             return register('g', later)",
            "local M = {names = 'a', 1, 2} function M.f(i) return M.g(M[i], #M) end",
            "local function f() local n = 0 return function() n = n + 1 end end",
            "local f, g function f() return g() end function g() return f() end",
        ] {
            assert!(examined(text).is_stateless, "{text}");
        }
    }

    #[test]
    fn a_value_that_a_function_can_modify_makes_a_library_stateful() {
        for text in [
            "local n = 0 local function f() n = n + 1 end",
            "local n = 0 local function f() return function() return function() n = 1 end end end",
            "local t = {} local function f() t.x = 1 end",
            "local t = {} local function f() table.insert(t, 1) end",
            "local t = {} local function f() t:change() end",
            "local t = {} local function f(x) local u = t x = u.x u.x = 1 end",
            "local t local function f() t.x = 1 end t = {}",
            "local t = {{}} local function f() t[1].x = 1 end",
            "local t = {} local function f() t.u.x = 1 end local alias = t alias.u = {}",
            "local t = {} t.t = t local function f() t.t.x = 1 end",
            "local t = {u = {}} local u = t.u local function f() u.x = 1 end",
            "local words = ('a b'):gmatch('%a') local function f() return words() end",
            "local words = redis.REDIS_VERSION.gmatch('a', '.') local function f() return words() end",
            "local words = (''):gmatch('') local function f() return words() end",
            "local words = ('').gmatch('a b', '%a') local function f() return words() end",
            "local function make() local n = 0 return function() n = n + 1 end end local f = make()",
            "do local t = {} redis.register_function('f', function() t.x = 1 end) end",
            "local t = 1 if redis.LOG_DEBUG then t = {} else t = 2 end local function f() t.x = 1 end",
        ] {
            assert!(!examined(text).is_stateless, "{text}");
        }
    }

    #[test]
    fn the_longest_constant_is_found_in_any_function() {
        let text = format!("local function f() return nil, 1.5, '{}' end", "x".repeat(999));
        assert_eq!(examined(&text).constant_bytes, 1000);
    }
}
