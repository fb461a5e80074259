//! Where the dialects differ from Compose and from each other.

use super::*;

fn read(text: &str, dialect: Dialect) -> String {
    let all = entries(text, dialect).map(|entry| match entry {
        Ok(Entry { name, value }) => format!("{name}={}", value.as_deref().unwrap_or("?")),
        Err(error) => format!("{error:?}"),
    });
    Vec::from_iter(all).join("|")
}

#[test]
fn settings_have_no_variables() {
    for (text, compose, settings) in [
        ("a='$b'\nc=\"\\$d $e\"", "a=$$b|c=$$d $e", "a=$b|c=$d $e"),
        ("a= # b\nc=d\t# e", "a=# b|c=d\t# e", "a=|c=d"),
        ("a/b=1\nc\n", "Assignment(1)|c=?", "a/b=1|NoValue(2)"),
        ("a='C:\\'\nb=1", "Quote(1)|b=1", "a=C:\\|b=1"),
        ("a='it\\'s'", "a=it's", "a=it's"),
        (
            "# a\n\nb=\"1\n2\"\n=3\nc: 4",
            "b=1\n2|Assignment(5)|c=4",
            "b=1\n2|Assignment(5)|c=4",
        ),
    ] {
        assert_eq!(read(text, Dialect::Compose), compose);
        assert_eq!(read(text, Dialect::Settings), settings);
    }
}

#[test]
fn a_literal_value_is_the_rest_of_its_line_unless_its_quotes_span_lines() {
    for (text, expected) in [
        ("# a\n\n  B=c?d=e # f \nG=\r\n", "B=c?d=e # f |G="),
        ("A=\"x\"\nB='$y'\nC=\"a\\n\"", "A=\"x\"|B='$y'|C=\"a\\n\""),
        ("A=\"x\nB=\"y\"\nC='z\n", "A=\"x|B=\"y\"|C='z"),
        ("A=\"1\r\nB=2\r\n$3\" # c\r\nD=4", "A=1\nB=2\n$3|D=4"),
        ("A='1\n\\n\n'\nB", "A=1\n\\n\n|NoValue(4)"),
        ("A=\"1\n2\nB=3", "A=\"1|NoValue(2)|B=3"),
        (
            "=x\nexport B=2\nC=\0",
            "Assignment(1)|Assignment(2)|Assignment(3)",
        ),
    ] {
        assert_eq!(read(text, Dialect::Literal), expected);
    }
}

#[test]
fn literal_lines_that_are_variables_stay_variables_between_two_quotes() {
    let found = entries("A=\"abc\nB=2\nC=5\"\n", Dialect::Literal);
    let values = Vec::from_iter(found.map(|entry| entry.unwrap().value.unwrap()));
    assert_eq!(values, ["\"abc", "2", "5\""]);
}

#[test]
fn a_value_that_is_unknown_or_grows_without_bounds_is_left_out() {
    let text = format!("A=1\nA=$NONE\nB=xx\n{}C=3", "B=$B$B\n".repeat(64));
    let (found, errors) = variables(&text, &|_| None);
    assert_eq!(Vec::from_iter(found.keys()), ["C"]);
    assert_eq!(errors, []);
}
