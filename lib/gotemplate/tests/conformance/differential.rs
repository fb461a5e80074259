//! Templates made from a seed, rendered here and by a Go that is installed.

use std::io::Write as _;
use std::process::{Command, Stdio};

use super::table::{outcome, rows};

const NEEDS: &str = "this test needs Go 1.27 or later as `go` on the PATH (https://go.dev/dl)";

/// Templates of one run.
const COUNT: usize = 4000;

/// Small pseudo-random numbers (xorshift64*), the same for one seed on every machine.
struct Rng(u64);

impl Rng {
    fn below(&mut self, limit: usize) -> usize {
        self.0 ^= self.0 >> 12;
        self.0 ^= self.0 << 25;
        self.0 ^= self.0 >> 27;
        let number = self.0.wrapping_mul(0x2545_f491_4f6c_dd1d) >> 33;
        usize::try_from(number).unwrap() % limit
    }

    fn of(&mut self, choices: &[&str]) -> String {
        choices[self.below(choices.len())].to_owned()
    }
}

const CONSTANTS: &[&str] = &[
    "1",
    "0",
    "-1",
    "42",
    "1.5",
    "1e6",
    "0.0",
    "1e21",
    "-0.25",
    "123456789.0",
    "'a'",
    "'☃'",
    "0x1F",
    "2i",
    "\"\"",
    "\"a\"",
    "\"b c\"",
    "\"%d\"",
    "\"ü☃\"",
    "`a\\n`",
    "\"a\\n\\\"\"",
    "true",
    "false",
    "nil",
    ".",
    "$",
    ".a",
    ".a.b",
    "$.a",
    "none",
];

const MADE: &[&str] = &[
    "(pair \"k\" \"v\")",
    "pairs",
    "srv",
    "(level 2)",
    "(texts \"a\" \"b\")",
    "texts",
    "(ints 1 2 3)",
    "(list 1 \"a\" nil 2.5)",
    "(json \"[1,null,{\\\"a\\\":\\\"x\\\"}]\")",
    "(object \"{\\\"a\\\":1,\\\"b\\\":{\\\"a\\\":[true]}}\")",
    "(object \"null\")",
    "(srv).Port",
    "(pair \"k\" \"v\").Key",
    "(index pairs 0).Value",
    "(fail \"no\")",
];

const FUNCTIONS: &[&str] = &[
    "print", "println", "printf", "len", "index", "slice", "and", "or", "not", "eq", "ne", "lt",
    "le", "gt", "ge", "html", "js", "urlquery", "call", "upper", "add", "half", "join", "same",
    "list", "optional", "size",
];

const VERBS: &str = "vvvvTdtsqxXbcoOUeEfFgG%z";

struct Writer {
    rng: Rng,
}

impl Writer {
    fn format(&mut self) -> String {
        let mut out = String::from("\"");
        for _ in 0..=self.rng.below(3) {
            out += "%";
            for _ in 0..self.rng.below(3) {
                out += &self.rng.of(&["+", "-", "#", " ", "0"]);
            }
            out += &self
                .rng
                .of(&["", "", "", "1", "6", "12", "*", "[1]", "[2]", "[9]"]);
            out += &self
                .rng
                .of(&["", "", "", "", ".0", ".2", ".10", ".*", ".", ".[1]*"]);
            let at = self.rng.below(VERBS.len());
            out.push_str(&VERBS[at..=at]);
            out += &self.rng.of(&["", "|", " a "]);
        }
        out + "\""
    }

    fn operand(&mut self, depth: usize) -> String {
        match self.rng.below(if depth == 0 { 6 } else { 8 }) {
            0..=2 => self.rng.of(CONSTANTS),
            3..=5 => self.rng.of(MADE),
            _ => format!("({})", self.pipe(depth - 1)),
        }
    }

    fn command(&mut self, depth: usize) -> String {
        if self.rng.below(4) == 0 {
            return self.operand(depth);
        }
        let mut out = self.rng.of(FUNCTIONS);
        if out == "printf" || self.rng.below(4) == 0 {
            out = format!("printf {}", self.format());
        }
        for _ in 0..self.rng.below(4) {
            out += " ";
            out += &self.operand(depth);
        }
        out
    }

    fn pipe(&mut self, depth: usize) -> String {
        let mut out = self.command(depth);
        while self.rng.below(4) == 0 {
            out += " | ";
            out += &self.command(depth);
        }
        out
    }

    fn action(&mut self, inner: &str) -> String {
        let open = self.rng.of(&["{{", "{{", "{{", "{{- "]);
        let close = self.rng.of(&["}}", "}}", "}}", " -}}"]);
        format!("{open}{inner}{close}")
    }

    fn block(&mut self, depth: usize) -> String {
        let keyword = self.rng.of(&[
            "if",
            "with",
            "range",
            "range $i, $x :=",
            "with $x :=",
            "if $x :=",
        ]);
        let pipe = self.pipe(1);
        let body = self.text(depth - 1);
        let otherwise = match self.rng.below(3) {
            0 => self.action("else") + &self.text(depth - 1),
            _ => String::new(),
        };
        let leave = match self.rng.below(6) {
            0 => self.action("break"),
            1 => self.action("continue"),
            _ => String::new(),
        };
        let (open, end) = (
            self.action(&format!("{keyword} {pipe}")),
            self.action("end"),
        );
        format!("{open}{body}{leave}{otherwise}{end}")
    }

    fn text(&mut self, depth: usize) -> String {
        let mut out = String::new();
        for _ in 0..=self.rng.below(3) {
            out += &self.rng.of(&[
                "",
                " ",
                "a",
                " b ␤",
                "␤ ",
                "{",
                "}",
                "‹ff›",
                "{{/* c */}}",
                "{{- /* c */}} ",
            ]);
            let part = match self.rng.below(if depth == 0 { 6 } else { 8 }) {
                0..=3 => {
                    let pipe = self.pipe(2);
                    self.action(&pipe)
                }
                4 => self.action("$x"),
                5 => self.action("$x = 5"),
                _ => self.block(depth),
            };
            out += &part;
        }
        out
    }

    /// A template; now and then one with a character too many or missing.
    fn template(&mut self) -> String {
        let mut text = "{{$x := 1}}".to_owned() + &self.text(2);
        if self.rng.below(8) == 0 && !text.contains('‹') {
            let at = self.rng.below(text.len());
            if text.is_char_boundary(at) && text.is_char_boundary(at + 1) {
                let instead = self
                    .rng
                    .of(&["", "(", ")", "|", "}", "\"", "$", ".", "=", " "]);
                text.replace_range(at..=at, &instead);
            }
        }
        text
    }
}

/// Go's results for a table that has none yet.
fn judged(table: &str) -> String {
    let folder = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/judge");
    let mut go = Command::new("go")
        .args(["run", "."])
        .current_dir(folder)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .expect(NEEDS);
    let mut input = go.stdin.take().unwrap();
    let table = table.to_owned();
    let writer = std::thread::spawn(move || input.write_all(table.as_bytes()));
    let output = go.wait_with_output().unwrap();
    writer.join().unwrap().unwrap();
    assert!(output.status.success(), "{NEEDS}");
    String::from_utf8(output.stdout).unwrap()
}

/// Addresses differ from run to run: Go shows them for pointers inside of other values.
fn has_address(line: &str) -> bool {
    let mut numbers = line.split(['x', 'X']).skip(1);
    line.contains("(*main.SRV=")
        || numbers.any(|rest| {
            rest.len() >= 9 && rest.bytes().take(9).all(|byte| byte.is_ascii_hexdigit())
        })
}

/// Needs Go 1.27 or later. `SEED` chooses other templates.
#[test]
fn templates_from_a_seed_render_as_in_go() {
    let seed = std::env::var("SEED").map_or(1, |seed| seed.parse().unwrap());
    let mut writer = Writer {
        rng: Rng(seed * 2 + 1),
    };
    let mut table = String::new();
    for _ in 0..COUNT {
        let template = writer.template();
        if !template.starts_with("# ") && !template.contains('\n') {
            table += &template;
            table += "\n";
        }
    }
    let judged = judged(&table);
    let rows = rows(&judged);
    let good = rows.iter().filter(|(_, wanted)| wanted.starts_with("  = "));
    assert!(good.count() > rows.len() / 10, "hardly a template renders");
    let mut wrong = Vec::new();
    for (template, wanted) in &rows {
        let outcome = outcome(template);
        if outcome != *wanted && !has_address(wanted) {
            wrong.push(format!("{template}\n{wanted}\n{outcome}"));
        }
    }
    let (count, total) = (wrong.len(), rows.len());
    wrong.truncate(40);
    assert!(
        wrong.is_empty(),
        "seed {seed}: {count} of {total}\n{}",
        wrong.join("\n")
    );
}
