//! Templates that would never end or would exhaust memory, in both languages.

use std::sync::Arc;

use gotemplate::{Function, Functions, Template, Type, Value};
use tera::{Context, Tera};

use super::*;

const BYTES_MAX: usize = 1 << 20;
const LIMITS: Limits = Limits {
    steps_max: 5_000,
    bytes_max: BYTES_MAX,
};
const STEPS: Exceeded = Exceeded::Steps(LIMITS.steps_max);
const OUTPUT: Exceeded = Exceeded::Output(BYTES_MAX);
const VALUE: Exceeded = Exceeded::Value(BYTES_MAX);
const HELD: Exceeded = Exceeded::Held(HELD_FACTOR * BYTES_MAX);

fn parse_go(source: &str) -> Result<Template, gotemplate::Fault> {
    let list = Function::new(&[Type::Any], |items| Ok(Value::list(items))).variadic();
    let functions: Functions = [("list".to_owned(), list)].into();
    Template::parse("t", source.as_bytes(), Arc::new(functions))
}

fn context() -> Context {
    let mut context = Context::new();
    context.insert("big", &"x\n".repeat(50_000));
    context.insert("xs", &[1, 2, 3]);
    context.insert("s", "a b");
    context
}

/// The source is the template `t`; the parts after each `====` are `t1`, `t2`, ….
fn sources(source: &str) -> Vec<(&str, &str)> {
    ["t", "t1", "t2"]
        .into_iter()
        .zip(source.split("===="))
        .collect()
}

fn render_tera(source: &str) -> (Result<Vec<u8>, tera::Error>, Option<Exceeded>) {
    let mut tera = Tera::new();
    crate::compile(&mut tera, &sources(source)).unwrap_or_else(|error| panic!("{source}: {error}"));
    run(LIMITS, None, || crate::render(&tera, "t", &context()))
}

#[test]
fn a_go_template_ends_at_each_limit() {
    let wide = r#"(printf "%100000d" 1)"#;
    for (source, wanted) in [
        ("{{range 900000}}{{range 900000}}{{end}}{{end}}".to_owned(), STEPS),
        (
            r#"{{define "f"}}{{if lt (len .) 60}}{{template "f" print . "x"}}{{template "f" print . "x"}}{{end}}{{end}}{{template "f" ""}}"#.to_owned(),
            STEPS,
        ),
        (format!("{{{{range 900000}}}}{{{{{wide}}}}}{{{{end}}}}"), OUTPUT),
        (r#"{{$x := "x"}}{{range 64}}{{$x = print $x $x}}{{end}}"#.to_owned(), VALUE),
        ("{{$x := 1}}{{range 64}}{{$x = list $x $x}}{{end}}".to_owned(), VALUE),
        ("{{$x := 1}}{{range 1000}}{{$x = list $x}}{{end}}".to_owned(), Exceeded::Depth),
        (format!("{{{{$x := {wide}}}}}{{{{print {}}}}}", "$x ".repeat(100)), HELD),
        (
            format!(r#"{{{{define "f"}}}}{{{{template "f" {wide}}}}}{{{{end}}}}{{{{template "f"}}}}"#),
            HELD,
        ),
    ] {
        let template = parse_go(&source).unwrap();
        let (result, exceeded) = run(LIMITS, None, || template.render_metered(Value::Nil, &GoMeter));
        assert_eq!(exceeded, Some(wanted), "{source}");
        assert!(result.unwrap_err().message.ends_with(&wanted.to_string()));
    }
}

#[test]
fn a_tera_template_ends_at_each_limit() {
    let repeat = |body: &str| format!("{{% for i in range(end=1000) %}}{body}{{% endfor %}}");
    let grow = |first: &str, next: &str| {
        format!(
            "{{% set x = {first} %}}{}",
            repeat(&format!("{{% set_global x = {next} %}}"))
        )
    };
    let capture = |body: &str| format!("{{% set x %}}{}{{% endset %}}", repeat(body));
    let text = "x".repeat(2_000);
    let includes = |name: &str| format!("{{% include '{name}' %}}").repeat(100);
    for (source, wanted) in [
        (repeat(&repeat("")), STEPS),
        ("{{ [[1 for a in range(end=1000) if false] for b in range(end=1000)] }}".to_owned(), STEPS),
        (
            "{% component f(n) %}{% if n %}{{ <f n={n - 1}/> }}{{ <f n={n - 1}/> }}{% endif %}{% endcomponent %}{{ <f n={18}/> }}".to_owned(),
            STEPS,
        ),
        (format!("{}===={}====", includes("t1"), includes("t2")), STEPS),
        (repeat("{{ big }}"), OUTPUT),
        (capture("{{ big }}"), OUTPUT),
        (capture("{{ big | upper }}"), OUTPUT),
        (capture(&text), OUTPUT),
        (format!("{}===={text}", capture("{% include 't1' %}")), OUTPUT),
        (format!("{{% filter length %}}{}{{% endfilter %}}", repeat(&text)), OUTPUT),
        (format!("{{% component f() %}}{}{{% endcomponent %}}{{{{ <f/> | length }}}}", repeat(&text)), OUTPUT),
        (grow("'x'", "x ~ x"), VALUE),
        (grow("1", "[x, x]"), VALUE),
        (grow("1", "{'a': x, 'b': x}"), VALUE),
        (grow("[1]", "[...x, ...x]"), VALUE),
        (grow("[]", "[...x, big]"), VALUE),
        (grow("1", "[x]"), Exceeded::Depth),
        ("{{ [big for i in range(end=1000)] | length }}".to_owned(), VALUE),
        ("{{ big | replace(from='x', to=big) }}".to_owned(), VALUE),
        ("{{ range(end=10000) | join(sep=big) }}".to_owned(), VALUE),
        ("{{ big | indent(width=1000) }}".to_owned(), VALUE),
        ("{{ big | split(pat='') }}".to_owned(), VALUE),
        ("{% component f(s) %}{{ <f s={s ~ s ~ s ~ s}/> }}{% endcomponent %}{{ <f s={big}/> }}".to_owned(), VALUE),
        (format!("{{{{ {} }}}}", ["big"; 100].join(" ~ ")), HELD),
    ] {
        let (result, exceeded) = render_tera(&source);
        assert_eq!((result.is_err(), exceeded), (true, Some(wanted)), "{source}");
    }
}

#[test]
fn an_instrumented_tera_template_has_the_same_output() {
    for source in [
        " a {%- for x in xs -%} {{ x }} {{ loop.index }} {%- else -%} b {%- endfor -%} c ",
        "{%for x in[s,s]%}{{x}}{%if loop.first%}{%continue%}{%endif%}!{%endfor%}",
        "{% set a = s ~ '-' ~ (xs[0] * 2) ~ s | upper if s else 'b' %}{{ a }}",
        "{{ [s, [s]][1][0] }}{{ xs[1:] }}{{ xs?[0] }}{{ {'a': s, 'b': {'c': [s]} } }}{{ s in [s] }}",
        "{{ [x * 2 if x > 1 else 0 for x in xs if x != 2 and true] }}{{ [[y for y in xs] for x in [s]] }}",
        "{{ [...[x for x in xs], ...xs] | join(sep=s) | replace(from='a', to='%}') | split(pat=' ') }}",
        "{% set a | upper -%} x {{- s }} {# c #} {{ xs[0] -}} {% raw %}{{ y }}{% endraw %} {%- endset %}{{ a }}",
        "{% filter replace(from='a', to='b') | trim %} a {% if s %}a{% else %}b{% endif %}{% endfilter %}",
        "{% component f(a, b = [1]) %} {{ a }}{{ b }}{{ body }}{% endcomponent %}{% <f a={[s]}> %} x {% </f> %}",
        "{% component f(a) -%} {{ a }} {%- endcomponent %}{{ <f a={s ~ s}/> }}{{ <f {...{'a': s} }/> ~ '!' }} ",
        "{% set a %} {%- include 't1' -%} {% endset %}{{ a }}==== b {{ s }} {",
        "{% extends 't1' %} {% block b %}1{{ super() }}{% endblock %} ====0{% block b -%} 2 {% endblock b %}3",
        "{% set a = missing | default(value=s) %}{{ a }}{% set b = missing or xs | first %}{{ b }}",
    ] {
        let mut plain = Tera::new();
        plain.add_raw_templates(sources(source)).unwrap();
        let wanted = plain.render("t", &context()).unwrap();
        let found = String::from_utf8(render_tera(source).0.unwrap()).unwrap();
        assert_eq!(found, wanted, "{source}");
    }
}

#[test]
fn the_position_of_a_tera_error_maps_back_to_the_source() {
    let source = "{% for x in [s] %}{% set a %}{{ s ~ s }} {{ missing }}{% endset %}{% endfor %}";
    let mut tera = Tera::new();
    let insertions = crate::compile(&mut tera, &[("t", source)]).unwrap();
    let error = crate::render(&tera, "t", &context()).unwrap_err();
    let tera::ErrorKind::RenderingError(report) = error.kind() else {
        panic!("{error}");
    };
    assert!(
        report.message().contains("`missing` is not defined"),
        "{error}"
    );
    let offset = insertions[0].original_offset(report.span().range.start);
    assert_eq!(Some(offset), source.find("missing"));
}

#[test]
fn the_deepest_allowed_nesting_fits_a_thread_s_stack_and_more_is_refused() {
    let ifs = |depth: usize| format!("{}x{}", "{{if 1}}".repeat(depth), "{{end}}".repeat(depth));
    let calls = |depth: usize| format!("{{{{{}1{}}}}}", "(print ".repeat(depth), ")".repeat(depth));
    let branches =
        |count: usize| format!("{{{{if 0}}}}{}{{{{else}}}}", "{{else if 0}}".repeat(count));
    for source in [ifs(100), calls(100), branches(1_999) + "{{end}}"] {
        parse_go(&source).unwrap().render(Value::Nil).unwrap();
    }
    for source in [
        ifs(101),
        ifs(3_000),
        calls(3_000),
        branches(1_900).repeat(30) + &"{{end}}".repeat(30),
    ] {
        assert!(parse_go(&source).is_err());
    }
    let elifs = |count: usize| {
        format!(
            "{{% if false %}}{}{{% endif %}}",
            "{% elif false %}".repeat(count)
        )
    };
    assert_eq!(crate::check_nesting(&elifs(999).repeat(2)), Ok(()));
    render_tera(&elifs(999)).0.unwrap();
    assert!(crate::check_nesting(&elifs(1_000)).is_err());
}

#[test]
fn the_text_of_a_finished_set_block_no_longer_counts_as_output() {
    let source = "{% for i in range(end=40) %}{% set a %}{{ big }}{% endset %}{% endfor %}ok";
    assert_eq!(render_tera(source).0.unwrap(), b"ok");
}
