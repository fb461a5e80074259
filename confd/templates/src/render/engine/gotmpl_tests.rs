use std::net::IpAddr;

use bytes::Bytes;
use store_client::mirror::{ChangeKind, KeyState, Snapshot};

use super::super::{EngineName, Host, Lookup, SrvRecord, for_file};
use super::*;
use crate::render::tree::Scope;

/// A machine with one file and one host.
#[derive(Debug)]
struct Known;

impl Host for Known {
    fn file_exists(&self, path: &str) -> bool {
        path == "/there"
    }

    fn addresses(&self, host: &str) -> Lookup<IpAddr> {
        Lookup::Answered(self.interface(if host == "db" { "eth0" } else { "" }))
    }

    fn services(&self, record: &str) -> Lookup<SrvRecord> {
        let service = |target: &str, port| SrvRecord {
            target: format!("{target}."),
            port,
            priority: 1,
            weight: 5,
        };
        Lookup::Answered(match record {
            "_web._tcp.shop" | "shop" => vec![service("b", 80), service("a", 9), service("a", 80)],
            _ => Vec::new(),
        })
    }

    fn open(&self, sealed: &str) -> Result<String, String> {
        let opened = sealed.strip_prefix("sealed ");
        opened
            .map(str::to_owned)
            .ok_or_else(|| "the value is not sealed".to_owned())
    }

    fn interface(&self, name: &str) -> Vec<IpAddr> {
        match name {
            "eth0" => vec!["::1".parse().unwrap(), "10.0.0.1".parse().unwrap()],
            _ => Vec::new(),
        }
    }
}

const PAIRS: &[(&str, &str)] = &[
    ("/a/x", "2"),
    ("/a/y", "1"),
    ("/a/z/deep", "d"),
    (
        "/json",
        r#"{"k": [1, 1000000], "s": "<t>", "n": 8080, "f": 1.5}"#,
    ),
    ("/list", r#"["b", "a"]"#),
    ("/flag", "t"),
    ("/empty", ""),
    ("/sealed/a", "sealed word"),
    ("/sealed/b", "sealed a"),
];

fn reader(pairs: &[(&str, &str)]) -> Reader {
    let entries = pairs.iter().map(|(key, value)| {
        let entry = KeyState {
            value: Bytes::copy_from_slice(value.as_bytes()),
            create_revision: 1,
            mod_revision: 1,
        };
        (Bytes::copy_from_slice(key.as_bytes()), entry)
    });
    Reader::new(
        Snapshot::from_entries(42, entries.collect()),
        Scope::new("", &["/".to_owned()]),
    )
}

fn compile(
    engine: EngineName,
    sources: &[(&str, &str)],
) -> Result<Box<dyn Template>, TemplateError> {
    let sources: Sources = sources
        .iter()
        .map(|(name, text)| ((*name).to_owned(), text.as_bytes().to_vec()))
        .collect();
    let options = CompileOptions { trim_blocks: true };
    for_file("t.tmpl", Some(engine)).compile("t.tmpl", &sources, &options)
}

fn render_with(engine: EngineName, sources: &[(&str, &str)]) -> Rendered {
    let globals = Globals {
        env: Arc::new(
            [("HOME", "/h"), ("EMPTY", "")]
                .map(|(name, value)| (name.to_owned(), value.to_owned()))
                .into(),
        ),
        hostname: "host1".to_owned(),
        host: Arc::new(Known),
        ..Globals::default()
    };
    let template =
        compile(engine, sources).unwrap_or_else(|error| panic!("{sources:?}: {}", shown(&error)));
    template.render(reader(PAIRS), &globals)
}

fn render(text: &str) -> Rendered {
    render_with(EngineName::GoTemplates, &[("t.tmpl", text)])
}

fn shown(error: &TemplateError) -> String {
    match error.hint() {
        Some(hint) => format!("{error} | {hint}"),
        None => error.to_string(),
    }
}

#[test]
fn only_the_engine_consul_template_reads_every_pattern_as_go_does() {
    let text = |engine, template| {
        let rendered = render_with(engine, &[("t.tmpl", template)]);
        String::from_utf8(rendered.result.unwrap()).unwrap()
    };
    let matches = r#"{{regexMatch `^\w$` "é"}}"#;
    assert_eq!(text(EngineName::ConsulTemplate, matches), "false");
    assert_eq!(text(EngineName::GoTemplates, matches), "true");
    let replaces = r#"{{"é-a" | regexReplaceAll `[^\w-.]` "_"}}"#;
    assert_eq!(text(EngineName::ConsulTemplate, replaces), "_-a");
}

#[test]
fn confd_s_functions_accept_the_patterns_that_only_go_accepts() {
    for (template, expected) in [
        (r#"{{regexReplaceAll `[^\w-.]` "a b-c.d" "_"}}"#, "a_b-c.d"),
        (
            r#"{{regexReplaceAll `\${host}` "${host}:80" "db"}}"#,
            "db:80",
        ),
        (r#"{{regexReplaceAll `{(?P<n>\d)}` "{1}" "${n}0"}}"#, "10"),
        (r#"{{regexMatch `^\Qa.b\E$` "a.b"}}"#, "true"),
        (r#"{{regexFind `[\w-.]+` " a-b "}}"#, "a-b"),
        (r#"{{regexReplaceAll `\W` "é" "_"}}"#, "é"),
    ] {
        let rendered = render_with(EngineName::GoTemplates, &[("t.tmpl", template)]);
        assert_eq!(rendered.result.unwrap(), expected.as_bytes(), "{template}");
    }
}

#[test]
fn the_hint_for_a_missing_key_of_consul_template_names_the_setting() {
    let rendered = render_with(
        EngineName::ConsulTemplate,
        &[("t.tmpl", r#"{{key "gone"}}"#)],
    );
    let error = shown(&rendered.result.unwrap_err());
    assert!(error.contains(r#"missing_keys: {default: ""}"#), "{error}");
}

/// The Go template, the Tera template (empty if the feature exists only in Go), and the output of both.
const BOTH: &[(&str, &str, &str)] = &[
    (
        r#"{{with cget "/sealed/a"}}{{.Key}}={{.Value}}{{end}} {{range cgets "/sealed/*"}}{{.Value}},{{end}} {{join (cgetvs "/sealed/*") "-"}}"#,
        "/sealed/a={{ getv(key='/sealed/a') | unseal }} {% for pair in gets(pattern='/sealed/*') %}{{ pair.value | unseal }},{% endfor %} \
         {{ [getv(key='/sealed/b') | unseal, getv(key='/sealed/a') | unseal] | join(sep='-') }}",
        "/sealed/a=word word,a, a-word",
    ),
    (
        r#"{{cgetv "/sealed/b"}}"#,
        "{{ getv(key='/sealed/b') | unseal }}",
        "a",
    ),
    (
        r#"{{datetime.Format "2006-01-02T15:04:05Z07:00"}} {{datetime.UTC.Format "Jan _2 3pm"}} {{datetime.Year}}"#,
        "{{ now(format='%Y-%m-%dT%H:%M:%SZ') }} {{ now(format='%b %e %-I', utc=true) }}am {{ now(format='%Y') }}",
        "1970-01-01T00:00:00Z Jan  1 12am 1970",
    ),
    (
        r#"{{datetime}} {{$t := datetime}}{{$t.Weekday}} {{with datetime}}{{.Month}}{{end}} {{(datetime).Unix}} {{printf "%d" $t.YearDay}}"#,
        "",
        "1970-01-01 00:00:00 +0000 UTC Thursday January 0 1",
    ),
    (
        r#"{{eq datetime.Month "January"}} {{ne "Monday" datetime.Weekday}} {{eq datetime.Month 1}}"#,
        "",
        "true true true",
    ),
    (
        r#"{{(datetime.AddDate 0 1 30).Format "2006-01-02"}} {{(datetime.Add 3600000000000).Hour}} {{"06" | datetime.Format}}"#,
        "",
        "1970-03-03 1 70",
    ),
    (
        r#"{{nginxQuote "a b;"}} {{nginxQuote "a"}} {{haproxyArg "it's $x"}} {{shellQuote "a;b'c"}}"#,
        "{{ 'a b;' | nginx_quote }} {{ 'a' | nginx_quote }} {{ \"it's $x\" | haproxy_arg }} {{ \"a;b'c\" | shell_quote }}",
        r#""a b;" a 'it'\''s $x' 'a;b'\''c'"#,
    ),
    (
        r#"{{yamlQuote "a\"b\n"}} {{jsonQuote (getv "/json" | len)}} {{tomlQuote "x"}}"#,
        "{{ 'a\"b\n' | yaml_quote }} {{ getv(key='/json') | length | json_quote }} {{ 'x' | toml_quote }}",
        r#""a\"b\n" "52" "x""#,
    ),
    (
        r#"{{mustCIDR "10.0.0.0/8"}} {{mustPort "80"}} {{mustIP "::1"}} {{mustHost "a_b.c"}} {{mustHostPort "[::1]:80"}} {{mustWord "a-b"}}"#,
        "{{ '10.0.0.0/8' | must_cidr }} {{ '80' | must_port }} {{ '::1' | must_ip }} {{ 'a_b.c' | must_host }} {{ '[::1]:80' | must_hostport }} {{ 'a-b' | must_word }}",
        "10.0.0.0/8 80 ::1 a_b.c [::1]:80 a-b",
    ),
    (
        r#"{{mustInt (getv "/a/x") 1 9}} {{add (mustInt "7") 1}} {{mustMatch "v[0-9]+" "v12"}}"#,
        "{{ getv(key='/a/x') | must_int(min=1, max=9) }} {{ ('7' | must_int) + 1 }} {{ 'v12' | must_match(pat='v[0-9]+') }}",
        "2 8 v12",
    ),
    (
        r#"{{exists "/a/x"}} {{exists "/a"}}"#,
        "{{ exists(key='/a/x') }} {{ exists(key='/a') }}",
        "true false",
    ),
    (
        r#"{{with get "/a/x"}}{{.Key}}={{.Value}}{{end}}"#,
        "{% set p = get(key='/a/x') %}{{ p.key }}={{ p.value }}",
        "/a/x=2",
    ),
    (
        r#"{{getv "/a/x"}} {{getv "/no" "d"}} {{getv "/no" ""}}{{getv "/empty" "d"}}"#,
        "{{ getv(key='/a/x') }} {{ getv(key='/no', default='d') }} {{ getv(key='/no', default='') }}{{ getv(key='/empty', default='d') }}",
        "2 d ",
    ),
    (
        r#"{{range gets "/a/*"}}{{.Key}}={{.Value}},{{end}}"#,
        "{% for p in gets(pattern='/a/*') %}{{ p.key }}={{ p.value }},{% endfor %}",
        "/a/x=2,/a/y=1,",
    ),
    (
        r#"{{join (getvs "/a/*") "-"}}{{join (getvs "/no/*") "-"}}"#,
        "{{ getvs(pattern='/a/*') | join(sep='-') }}{{ getvs(pattern='/no/*') | join(sep='-') }}",
        "1-2",
    ),
    (
        r#"{{join (getvs "/a/[xz]*") "-"}} {{join (getvs "/a/*/dee?") "-"}}"#,
        "{{ getvs(pattern='/a/[xz]*') | join(sep='-') }} {{ getvs(pattern='/a/*/dee?') | join(sep='-') }}",
        "2 d",
    ),
    (
        r#"{{join (ls "/a") " "}} {{join (ls "/a/x") " "}} {{len (ls "/a/x/")}}"#,
        "{{ ls(path='/a') | join(sep=' ') }} {{ ls(path='/a/x') | join(sep=' ') }} {{ ls(path='/a/x/') | length }}",
        "x y z x 0",
    ),
    // Of the root the original shows keys and no folders.
    (
        r#"{{join (ls "/") " "}} {{len (lsdir "/")}}"#,
        "",
        "empty flag json list 0",
    ),
    (
        r#"{{join (lsdir "/a") " "}}"#,
        "{{ lsdir(path='/a') | join(sep=' ') }}",
        "z",
    ),
    (
        r#"{{base "/x/y"}} {{dir "/x/y"}} {{base "/"}} {{dir "x"}} {{dir "/a/../b/c"}}"#,
        "{{ '/x/y' | base }} {{ '/x/y' | dir }} {{ '/' | base }} {{ 'x' | dir }} {{ '/a/../b/c' | dir }}",
        "y /x / . /b",
    ),
    (
        r#"{{join (split "a,b" ",") "+"}} {{len (split "" ",")}} {{join (split "aö" "") "."}}"#,
        "{{ 'a,b' | split(pat=',') | join(sep='+') }} {{ '' | split(pat=',') | length }} {{ 'aö' | split(pat='') | join(sep='.') }}",
        "a+b 1 a.ö",
    ),
    (
        r#"{{toUpper "aé1"}} {{toLower "AÉ1"}}"#,
        "{{ 'aé1' | upper }} {{ 'AÉ1' | lower }}",
        "AÉ1 aé1",
    ),
    (
        r#"{{contains "abc" "bc"}} {{contains "abc" "x"}}"#,
        "{{ 'abc' is containing(pat='bc') }} {{ 'abc' is containing(pat='x') }}",
        "true false",
    ),
    (
        r#"{{replace "a.b.c" "." "_" -1}}"#,
        "{{ 'a.b.c' | replace(from='.', to='_') }}",
        "a_b_c",
    ),
    (r#"{{replace "a.b.c" "." "_" 1}}"#, "", "a_b.c"),
    (
        r#"{{replace "ab" "" "-" -1}}"#,
        "{{ 'ab' | replace(from='', to='-') }}",
        "-a-b-",
    ),
    (
        r#"{{trimSuffix "a.conf" ".conf"}} {{trimSuffix "a" "b"}}"#,
        "{{ 'a.conf' | trim_end(pat='.conf') }} {{ 'a' | trim_end(pat='b') }}",
        "a a",
    ),
    (
        r#"{{$j := json (getv "/json")}}{{index $j.k 0}} {{$j.n}} {{$j.f}}"#,
        "{% set j = json(key='/json') %}{{ j.k[0] }} {{ j.n }} {{ j.f }}",
        "1 8080 1.5",
    ),
    // Go's JSON numbers are floats, which print like this; Tera keeps them whole.
    (
        r#"{{$j := json (getv "/json")}}{{index $j.k 1}} {{$j.k}} {{$j.none}}"#,
        "",
        "1e+06 [1 1e+06] <no value>",
    ),
    (
        r#"{{printf "%.0f" (index (json (getv "/json")).k 1)}}"#,
        "",
        "1000000",
    ),
    (
        r#"{{range jsonArray (getv "/list")}}{{.}};{{end}}"#,
        "{% for e in json(key='/list') %}{{ e }};{% endfor %}",
        "b;a;",
    ),
    (
        r#"{{$m := map "k" "v" "n" 2}}{{$m.k}}{{$m.n}}"#,
        "{% set m = {'k': 'v', 'n': 2} %}{{ m.k }}{{ m.n }}",
        "v2",
    ),
    (
        r#"{{getenv "HOME"}} {{getenv "NO" "-"}}"#,
        "{{ env(name='HOME') }} {{ env(name='NO', default='-') }}",
        "/h -",
    ),
    // Set to nothing is not set, which the idiom of the other engine does not repeat.
    (r#"{{getenv "EMPTY" "-"}}[{{getenv "NO"}}]"#, "", "-[]"),
    (
        r#"{{parseBool (getv "/flag")}} {{if parseBool "0"}}x{{end}}"#,
        "{{ getv(key='/flag') | parse_bool }} {% if '0' | parse_bool %}x{% endif %}",
        "true ",
    ),
    (
        r#"{{base64Encode "hi"}} {{base64Decode "aGk="}}"#,
        "{{ 'hi' | b64_encode }} {{ 'aGk=' | b64_decode }}",
        "aGk= hi",
    ),
    (
        r#"{{fileExists "/there"}} {{fileExists "/no"}}"#,
        "{{ file_exists(path='/there') }} {{ file_exists(path='/no') }}",
        "true false",
    ),
    (
        r#"{{join (lookupIP "db") " "}}"#,
        "{{ lookup_ip(host='db') | join(sep=' ') }}",
        "10.0.0.1 ::1",
    ),
    (
        r#"{{range lookupSRV "web" "tcp" "shop"}}{{.Target}}{{.Port}}/{{.Priority}}/{{.Weight}} {{end}}{{len (lookupSRV "" "" "no")}}"#,
        "{% for one in lookup_srv(service='web', proto='tcp', name='shop') %}{{ one.target }}{{ one.port }}/{{ one.priority }}/{{ one.weight }} {% endfor %}{{ lookup_srv(name='no') | length }}",
        "a.80/1/5 a.9/1/5 b.80/1/5 0",
    ),
    (
        r#"{{lookupIfaceIPV4 "eth0"}} {{lookupIfaceIPV6 "eth0"}}{{lookupIfaceIPV4 "no"}}"#,
        "{{ interface_ip(name='eth0') }} {{ interface_ip(name='eth0', version=6) }}",
        "10.0.0.1 ::1",
    ),
    ("{{len configHash}}", "{{ config_hash() | length }}", "13"),
    (
        r#"{{index (lookupIPV4 "db") 0}} {{index (lookupIPV6 "db") 0}} {{len (lookupIP "no")}}"#,
        "{{ [ip for ip in lookup_ip(host='db') if '.' in ip] | first }} {{ [ip for ip in lookup_ip(host='db') if ':' in ip] | first }} {{ lookup_ip(host='no') | length }}",
        "10.0.0.1 ::1 0",
    ),
    (
        r#"{{range reverse (ls "/a")}}{{.}}{{end}} {{range reverse (gets "/a/*")}}{{.Value}}{{end}}"#,
        "{% for n in ls(path='/a') | reverse %}{{ n }}{% endfor %} {% for p in gets(pattern='/a/*') | reverse %}{{ p.value }}{% endfor %}",
        "zyx 12",
    ),
    (
        r#"{{join (sortByLength (split "ccc a bb" " ")) " "}}"#,
        "{{ 'ccc a bb' | split(pat=' ') | sort_by_length | join(sep=' ') }}",
        "a bb ccc",
    ),
    (
        r#"{{range sortKVByLength (gets "/*")}}{{.Key}} {{end}}"#,
        "",
        "/flag /json /list /empty ",
    ),
    (
        "{{add 1 2}} {{sub 1 2}} {{mul 2 3}} {{div 7 2}} {{mod 7 2}}",
        "{{ 1 + 2 }} {{ 1 - 2 }} {{ 2 * 3 }} {{ 7 // 2 }} {{ 7 % 2 }}",
        "3 -1 6 3 1",
    ),
    ("{{div -7 2}} {{mod -7 2}}", "", "-3 -1"),
    (
        "{{range seq 1 3}}{{.}}{{end}}{{range seq 3 1}}x{{end}}",
        "{% for n in range(start=1, end=4) %}{{ n }}{% endfor %}",
        "123",
    ),
    (r#"{{add (atoi "41") 1}}"#, "{{ '41' | int + 1 }}", "42"),
    ("{{hostname}}", "{{ hostname() }}", "host1"),
    (
        r#"{{default "d" ""}} {{default "d" "v"}} {{getv "/empty" | default "d"}}"#,
        "{{ '' or 'd' }} {{ 'v' or 'd' }} {{ getv(key='/empty') | default(value='d', boolean=true) }}",
        "d v d",
    ),
    (
        r#"{{ternary "y" "n" true}} {{ternary "y" "n" (exists "/no")}}"#,
        "{{ 'y' if true else 'n' }} {{ 'y' if '/no' is key else 'n' }}",
        "y n",
    ),
    (
        r#"{{coalesce "" 0 "c" "d"}}"#,
        "{{ '' or 0 or 'c' or 'd' }}",
        "c",
    ),
    (r#"{{coalesce ""}}"#, "", "<no value>"),
    (
        r#"{{empty ""}} {{empty (ls "/a")}}"#,
        "{{ not '' }} {{ not ls(path='/a') }}",
        "true false",
    ),
    (
        r#"{{toJson (dict "a" (list 1 true "x"))}}"#,
        "{% set d = {'a': [1, true, 'x']} %}{{ d | json_encode }}",
        r#"{"a":[1,true,"x"]}"#,
    ),
    // Go writes < and > so that browsers take them for no tags.
    (
        r#"{{toJson (json (getv "/json"))}}"#,
        "",
        r#"{"f":1.5,"k":[1,1000000],"n":8080,"s":"\u003ct\u003e"}"#,
    ),
    (
        r#"{{toPrettyJson (dict "b" (list 1 "x") "a" true)}}"#,
        "{% set d = {'a': true, 'b': [1, 'x']} %}{{ d | json_encode(pretty=true) }}",
        "{\n  \"a\": true,\n  \"b\": [\n    1,\n    \"x\"\n  ]\n}",
    ),
    (
        r#"{{(fromJson "{\"a\":{\"b\":3}}").a.b}}"#,
        r#"{% set j = '{"a":{"b":3}}' | parse_json %}{{ j.a.b }}"#,
        "3",
    ),
    (
        "{{indent 2 \"a\\nb\"}}|{{nindent 1 \"c\"}}|{{indent 3 \"\"}}{{indent -1 \"d\"}}",
        "{{ 'a\nb' | indent(width=2, first=true) }}|\n{{ 'c' | indent(width=1, first=true) }}|{{ 'd' | indent(width=0) }}",
        "  a\n  b|\n c|d",
    ),
    (
        r#"{{quote "a\"b"}} {{squote "it's"}} {{quote 5}}"#,
        r#"{{ 'a"b' | json_quote }} '{{ "it's" | replace(from="'", to="''") }}' {{ 5 | json_quote }}"#,
        r#""a\"b" 'it''s' "5""#,
    ),
    (
        r#"{{regexMatch "^a+$" "aaa"}} {{regexFind "[0-9]+" "ab12c"}} {{regexReplaceAll "(a)(b)" "xab" "$2$1"}}"#,
        "{{ 'aaa' is matching(pat='^a+$') }} {{ 'ab12c' | regex_find(pat='[0-9]+') }} {{ 'xab' | regex_replace(pat='(a)(b)', to='$2$1') }}",
        "true 12 xba",
    ),
    (
        r#"{{trimPrefix "/a/b" "/a/"}} {{repeat 3 "ab"}} {{nospace " a b "}}{{repeat -1 "c"}}"#,
        "{{ '/a/b' | trim_start(pat='/a/') }} {{ 'ab' | repeat(count=3) }} {{ ' a b ' | nospace }}{{ 'c' | repeat(count=-1) }}",
        "b ababab ab",
    ),
    (
        r#"{{snakecase "HTTPServer fooBar"}} {{kebabcase "fooBar2Baz"}} {{camelcase "http_server"}} {{camelcase ""}}{{snakecase "a.B1C"}}"#,
        "{{ 'HTTPServer fooBar' | snake_case }} {{ 'fooBar2Baz' | kebab_case }} {{ 'http_server' | camel_case }} {{ '' | camel_case }}{{ 'a.B1C' | snake_case }}",
        "http_server_foo_bar foo-bar2-baz httpServer a._b1_c",
    ),
    (
        r#"{{$d := dict "b" 1 "a" 2}}{{hasKey $d "a"}} {{hasKey $d "c"}} {{keys $d}} {{values $d}}"#,
        "{% set d = {'a': 2, 'b': 1} %}{{ 'a' in d }} {{ 'c' in d }} [{{ d | keys | join(sep=' ') }}] [{{ d | values | join(sep=' ') }}]",
        "true false [a b] [2 1]",
    ),
    (
        r#"{{append (list 1 2) 3}} {{pluck "n" (dict "n" 1) (dict "m" 2) (dict "n" 3)}}"#,
        "[{{ [1, 2] | append(value=3) | join(sep=' ') }}] [{{ [d.n for d in [{'n': 1}, {'m': 2}, {'n': 3}] if d.n is defined] | join(sep=' ') }}]",
        "[1 2 3] [1 3]",
    ),
    (
        r#"{{len routes}} {{len (routes "/elsewhere")}}"#,
        "{{ routes() | length }} {{ routes(root='/elsewhere') | length }}",
        "0 0",
    ),
    (
        r#"{{sha256sum "abc"}}"#,
        "{{ 'abc' | sha256 }}",
        "ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad",
    ),
];

#[test]
fn every_function_gives_its_text_in_both_engines() {
    for (go, tera, wanted) in BOTH {
        let rendered = render(go);
        assert_eq!(rendered.text(), Ok(*wanted), "{go}");
        if !tera.is_empty() {
            let rendered = render_with(EngineName::Tera, &[("t.tmpl", tera)]);
            assert_eq!(rendered.text(), Ok(*wanted), "{tera}");
        }
    }
}

#[test]
fn every_function_is_in_the_table() {
    for function in functions::FUNCTIONS.iter().chain(additions::FUNCTIONS) {
        let name = function.name;
        let called = BOTH.iter().any(|(go, _, _)| {
            go.split(|char: char| !char.is_alphanumeric())
                .any(|word| word == name)
        });
        assert!(called, "{name}");
    }
}

#[test]
fn pairs_and_values_print_as_in_go() {
    for (go, wanted) in [
        (r#"{{get "/a/x"}}"#, "{/a/x 2}"),
        (
            r#"{{printf "%q %v %#v" (ls "/a") (reverse (gets "/a/*")) (get "/a/x")}} {{print (get "/a/x")}}"#,
            r#"["x" "y" "z"] [{/a/y 1} {/a/x 2}] memkv.KVPair{Key:"/a/x", Value:"2"} {/a/x 2}"#,
        ),
        (
            r#"{{define "d"}}{{.}}{{end}}{{with "x"}}{{template "d"}}{{end}}"#,
            "<no value>",
        ),
        ("{{print 1048576.0}}", "1.048576e+06"),
        ("a\n{{- /* note */}}\nb", "a\nb"),
        (r#"{{gets "/a/*"}}"#, "[{/a/x 2} {/a/y 1}]"),
        (r#"{{map "k" "v"}}"#, "map[k:v]"),
        (r#"{{ls "/a"}}"#, "[x y z]"),
        (
            r#"{{json "null"}} {{jsonArray "null"}} {{lookupIP "no"}}"#,
            "map[] [] []",
        ),
        ("{{.}}", "<no value>"),
        (
            "{{$n := index (jsonArray \"[2000000]\") 0}}{{print $n}} {{printf \"%5d|%v|%.0f\" 7 $n $n}} {{html $n}}",
            "2e+06     7|2e+06|2000000 2e+06",
        ),
        (
            "{{range $i, $x := seq 1 2}}{{$i}}{{$x}}{{else}}{{end}}{{with $y := 3}}{{$y}}{{end}}{{$.x}}",
            "01123<no value>",
        ),
        ("{{1.5}} {{true}} {{5}}", "1.5 true 5"),
        ("{{html \"<\"}}{{$x := 1}}{{$x = 2}}{{$x}}", "&lt;2"),
    ] {
        assert_eq!(render(go).text(), Ok(wanted), "{go}");
    }
}

#[test]
fn render_errors_have_go_s_text_and_a_position() {
    for (go, place, wanted) in [
        (
            "a\n  {{getv \"/no\"}}\n{{getv \"/a/x\"}}",
            "2:5",
            "<getv \"/no\">: error calling getv: key does not exist: /no \
             | use getv \"/key\" \"default\" if the key is optional",
        ),
        (
            "{{$k := \"/no\"}}{{if exists \"/no\"}}\n{{get $k}}{{end}}\n{{get $k}}",
            "3:3",
            "<get $k>: error calling get: key does not exist: /no \
             | use getv \"/key\" \"default\" if the key is optional",
        ),
        (
            "{{gets \"/[\"}}",
            "1:3",
            "<gets \"/[\">: error calling gets: syntax error in pattern: pattern \"/[\": unclosed character class \
             | patterns support * ? [a-z] [^a-z], and \\ to escape them",
        ),
        (
            "{{getv}}",
            "1:3",
            "<getv>: wrong number of args for getv: want at least 1 got 0",
        ),
        ("{{base 5}}", "1:8", "<5>: expected string; found 5"),
        (
            "{{div 1 0}}",
            "1:3",
            "<div 1 0>: error calling div: runtime error: integer divide by zero",
        ),
        (
            "{{atoi \"x\"}}",
            "1:3",
            "<atoi \"x\">: error calling atoi: strconv.Atoi: parsing \"x\": invalid syntax",
        ),
        (
            "{{parseBool \"maybe\"}}",
            "1:3",
            "<parseBool \"maybe\">: error calling parseBool: strconv.ParseBool: parsing \"maybe\": invalid syntax",
        ),
        (
            "{{json \"[]\"}}",
            "1:3",
            "<json \"[]\">: error calling json: json: cannot unmarshal array into Go value of type map[string]interface {}",
        ),
        (
            "{{map \"k\"}}",
            "1:3",
            "<map \"k\">: error calling map: invalid map call | each key needs a value",
        ),
        (
            "{{map 1 2}}",
            "1:3",
            "<map 1 2>: error calling map: map keys must be strings",
        ),
        (
            "{{seq 1 9999999}}",
            "1:3",
            "<seq 1 9999999>: error calling seq: seq is limited to 1000000 numbers",
        ),
        (
            "x\n{{index (ls \"/a\") 7}}",
            "2:3",
            "<index (ls \"/a\") 7>: error calling index: index out of range: 7",
        ),
        (
            "{{template \"no\"}}",
            "1:12",
            "<{{template \"no\"}}>: template \"no\" not defined",
        ),
        (
            "{{range gets \"/a/*\"}}{{.Nope}}{{end}}",
            "1:24",
            "<.Nope>: can't evaluate field Nope in type memkv.KVPair",
        ),
    ] {
        let error = render(go).result.unwrap_err();
        let wanted = format!("template t.tmpl:{place}: executing \"t.tmpl\" at {wanted}");
        assert_eq!(shown(&error), wanted, "{go}");
    }
}

#[test]
fn non_utf8_bytes_are_copied_unchanged() {
    let sources = [(
        "t.tmpl".to_owned(),
        b"\xef\xbb\xbf\xff{{getv \"/b\"}}".to_vec(),
    )];
    let template = for_file("t.tmpl", None)
        .compile(
            "t.tmpl",
            &sources.into(),
            &CompileOptions { trim_blocks: true },
        )
        .unwrap();
    let entry = KeyState {
        value: Bytes::from_static(b"a,\xfe"),
        create_revision: 1,
        mod_revision: 1,
    };
    let snapshot = Snapshot::from_entries(1, vec![(Bytes::from("/b"), entry)]);
    let reader = Reader::new(snapshot, Scope::new("", &["/".to_owned()]));
    let rendered = template.render(reader, &Globals::default());
    assert_eq!(rendered.result.unwrap(), b"\xef\xbb\xbf\xffa,\xfe");
    for (go, wanted) in [
        (r#"{{base64Decode "/w=="}}"#, &b"\xff"[..]),
        (
            r#"{{join (split (base64Decode "Yf8sLGI=") ",,") "-"}}"#,
            b"a\xff-b",
        ),
    ] {
        assert_eq!(render(go).result.unwrap(), wanted, "{go}");
    }
}

#[test]
fn faults_while_compiling_have_their_place() {
    for (go, wanted) in [
        (
            "a\n{{getz \"/a\"}}",
            "t.tmpl:2:3: function \"getz\" not defined | did you mean \"get\"?",
        ),
        (
            "{{define \"x\"}}\n{{join (splt \"a\" \",\") \"\"}}{{end}}",
            "t.tmpl:2:9: function \"splt\" not defined | did you mean \"split\"?",
        ),
        (
            "a\n{{if true}}\n",
            "t.tmpl:3:1: unexpected EOF | {{if}} in line 2 has no {{end}}",
        ),
        (
            "{{if true}}{{$x := 1}}{{end}}\n{{$x}}",
            "t.tmpl:2:3: undefined variable \"$x\"",
        ),
        (
            "{{$x := 1}}{{define \"d\"}}{{$x}}{{end}}",
            "t.tmpl:1:28: undefined variable \"$x\"",
        ),
        ("{{end}} lost", "t.tmpl:1:3: unexpected {{end}}"),
        ("a\n{{getv \"/x", "t.tmpl:2:"),
        (
            "{{include \"no.tmpl\"}}",
            "t.tmpl: template \"no.tmpl\" does not exist | templates are looked up below the template directory",
        ),
    ] {
        let Err(error) = compile(EngineName::GoTemplates, &[("t.tmpl", go)]) else {
            panic!("{go} compiles")
        };
        let text = shown(&error);
        assert!(
            text.starts_with(&format!("template {wanted}")),
            "{text}\nwanted {wanted}"
        );
    }
}

#[test]
fn includes_take_data_and_know_their_own_places() {
    let sources = [
        (
            "t.tmpl",
            "[{{include \"part.tmpl\" (map \"n\" 3)}}]{{include \"part.tmpl\"}}",
        ),
        ("part.tmpl", "{{if .}}{{.n}}{{else}}-{{end}}"),
    ];
    let rendered = render_with(EngineName::GoTemplates, &sources);
    assert_eq!(rendered.text(), Ok("[3]-"));
    let template = compile(EngineName::GoTemplates, &sources).unwrap();
    let files: Vec<&str> = template.files().iter().map(String::as_str).collect();
    assert_eq!(files, ["part.tmpl", "t.tmpl"]);

    let sources = [
        ("t.tmpl", "\n{{include \"part.tmpl\"}}"),
        ("part.tmpl", "\n\n {{getv \"/no\"}}"),
    ];
    let error = render_with(EngineName::GoTemplates, &sources)
        .result
        .unwrap_err();
    assert_eq!(error.location.to_string(), "part.tmpl:3:4");
    assert_eq!(
        error.message,
        "executing \"part.tmpl\" at <getv \"/no\">: error calling getv: key does not exist: /no"
    );

    let error = render("{{include \"t.tmpl\"}}").result.unwrap_err();
    assert_eq!(
        error.message,
        "executing \"t.tmpl\" at <include \"t.tmpl\">: error calling include: template \"t.tmpl\" includes itself"
    );
}

#[test]
fn reads_are_recorded_as_in_tera() {
    let go = r#"{{getv "/a/x"}}{{exists "/gone"}}{{gets "/a/*"}}{{ls "/list"}}{{getv "/no" "d"}}{{getv "/never"}}{{getv "/json"}}"#;
    let tera = "{{ getv(key='/a/x') }}{{ exists(key='/gone') }}{{ getvs(pattern='/a/*') | length }}\
        {{ ls(path='/list') | length }}{{ getv(key='/no', default='d') }}{{ getv(key='/never') }}{{ getv(key='/json') }}";
    let rendered = render(go);
    assert!(rendered.result.is_err());
    let model = render_with(EngineName::Tera, &[("t.tmpl", tera)]);
    assert_eq!(rendered.reads, model.reads);
    assert!(rendered.reads.matches("/never", ChangeKind::Created));
    assert!(!rendered.reads.matches("/json", ChangeKind::Modified));
}

/// Renders while the only key is `levels` below `/app`.
fn render_deep(
    engine: EngineName,
    text: &str,
    levels: usize,
    value: &str,
) -> Result<String, String> {
    let key = format!("/app{}", "/a".repeat(levels));
    let template = compile(engine, &[("t.tmpl", text)]).unwrap();
    let rendered = template.render(reader(&[(&key, value)]), &Globals::default());
    assert!(rendered.reads.matches(&key, ChangeKind::Deleted));
    let output = rendered.result.map_err(|error| shown(&error))?;
    Ok(String::from_utf8_lossy(&output).into_owned())
}

#[test]
fn keys_are_nested_up_to_the_limit_and_a_deeper_key_is_named() {
    for (engine, text) in [
        (
            EngineName::Tera,
            "{% set app = tree(prefix='/app') %}{{ app }}{{ app == tree(prefix='/app') }}{{ app | json_encode }}",
        ),
        (
            EngineName::ConsulTemplate,
            r#"{{$app := tree "app" | explode}}{{$app}}{{printf "%#v" $app}}{{toJSON $app}}"#,
        ),
    ] {
        let json = format!("{}\"v\"{}", "{\"a\":".repeat(200), "}".repeat(200));
        assert!(
            render_deep(engine, text, 200, "v")
                .unwrap()
                .ends_with(&json)
        );
        for levels in [201, 700_000] {
            let error = render_deep(engine, text, levels, "v").unwrap_err();
            assert!(error.len() < 500, "{} bytes", error.len());
            for part in [
                "the key /app/a/a/",
                "the limit of 200 levels",
                "delete the key",
            ] {
                assert!(error.contains(part), "{error}");
            }
        }
    }
}

#[test]
fn reads_that_do_not_nest_accept_a_key_of_any_depth() {
    for (engine, text, expected) in [
        (EngineName::Tera, "{{ lsdir(path='/app') | first }}", "a"),
        (
            EngineName::GoTemplates,
            r#"{{ls "/app"}}{{gets "/app/*"}}"#,
            "[a][]",
        ),
        (
            EngineName::ConsulTemplate,
            r#"{{range tree "app"}}{{len .Key}}={{.Value}}{{end}} {{len (byKey (tree "app"))}}"#,
            "1399999=v 1",
        ),
    ] {
        assert_eq!(render_deep(engine, text, 700_000, "v").unwrap(), expected);
    }
}

#[test]
fn the_depths_of_a_key_and_its_json_value_share_the_limit() {
    let value = format!("{}{}", "[".repeat(127), "]".repeat(127));
    let render = |levels| {
        let key = format!("/app{}", "/a".repeat(levels));
        let text = format!(
            "{{% set v = json(key='{key}') %}}{{% for _ in range(end={levels}) %}}\
             {{% set_global v = [v] %}}{{% endfor %}}{{{{ v | json_encode }}}}"
        );
        render_deep(EngineName::Tera, &text, levels, &value)
    };
    assert!(render(73).unwrap().contains(&value));
    let error = render(200).unwrap_err();
    assert!(error.contains("limit of 200 nested levels"), "{error}");
}
