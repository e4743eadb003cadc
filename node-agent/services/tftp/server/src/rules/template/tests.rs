//! Templates with their tables. `e2e/tests/members/tftp_jinja.rs` compares the output with that of Python's Jinja2.

use super::*;

const PHONES: &str = r#"{"00:04:F2:AA:BB:CC": {"line": "117", "<name>": "Desk & door"}}"#;

fn path(name: &str) -> FilePath {
    FilePath::try_new(name).unwrap()
}

/// Renders `template` for the device `mac`, with one table.
fn render(template: &[u8], mac: &str, (name, table): (&str, &[u8])) -> Result<Vec<u8>, TemplateError> {
    let name = path(name);
    let table = Table::parse(&name, table.to_vec()).map_err(TemplateError::Failed)?;
    let variables = Variables {
        request: &TemplateRequest::new(&format!("{mac}.cfg"), [192, 0, 2, 7].into(), None),
        groups: &[("mac".to_owned(), mac.to_owned())],
        tables: vec![(&name, table)],
    };
    render_template(&path("t"), template.to_vec(), &variables, Arc::new(|_| Ok(None)))
}

/// The output for a known device, or the fault.
pub(super) fn filled(template: &str) -> Result<String, String> {
    match render(
        template.as_bytes(),
        "0004f2aabbcc",
        ("lab/desk-phones.json", PHONES.as_bytes()),
    ) {
        Ok(bytes) => Ok(String::from_utf8(bytes).unwrap()),
        Err(TemplateError::Failed(reason)) => Err(reason),
        Err(declined) => panic!("{template}: {declined:?}"),
    }
}

fn fault(name: &str, table: &[u8]) -> Option<(Severity, String)> {
    Finding::of_table(&path(name), table.to_vec()).fault
}

fn utf16(text: &str, unit: fn(u16) -> [u8; 2]) -> Vec<u8> {
    text.encode_utf16().flat_map(unit).collect()
}

#[test]
fn variables_come_from_the_request_and_the_tables() {
    let template = "reg={{ desk_phones[mac].line }} name={{ desk_phones[mac]['<name>'] }}\nfrom={{ address }} {{ mac|upper }}\n";
    assert_eq!(
        filled(template).unwrap(),
        "reg=117 name=Desk & door\nfrom=192.0.2.7 0004F2AABBCC\n"
    );
}

#[test]
fn line_break_behind_a_tag_stays_only_if_asked_for() {
    assert_eq!(filled("a{% if mac %}b{% endif %}\nc").unwrap(), "abc");
    assert_eq!(filled("a{% if mac %}b{% endif +%}\nc").unwrap(), "ab\nc");
}

#[test]
fn spelling_of_an_expression_does_not_change_its_meaning() {
    for (template, wanted) in [
        (
            "{{ x == 1 }} {{ (x) == 1 }} {{ 1 != (x or y) }} {{ (x) in [1] }}",
            "False False True False",
        ),
        (
            "{% set f = '%02d' %}{{ f % 7 }} {{ ('%s' ~ '!') % 7 }} {{ -7 % 3 }}",
            "07 7! 2",
        ),
        (
            "{% set a = 'x,y'.split(',') %}{% do a.append(1) %}{{ a }}",
            "['x', 'y', 1]",
        ),
        (
            "{% set a = 'xy'|list %}{% set b = a + a[1:] %}{% do a . pop () %}{{ a }}{{ b }}",
            "['x']['x', 'y', 'y']",
        ),
        ("{% set a = dict() %}{% do a.update(b=1) %}{{ a }}", "{'b': 1}"),
        (
            "{% set a = [2, 3] %}{{ 1 < a.pop() < 4 }} {{ 2 < 1 < a.pop() }} {{ a }}",
            "True False [2]",
        ),
    ] {
        assert_eq!(filled(template).as_deref(), Ok(wanted), "{template}");
    }
}

#[test]
fn values_without_an_order_are_an_error_wherever_they_are_compared() {
    for expression in [
        "mac > 5",
        "1 < 2 < mac",
        "[mac]|select('gt', 5)",
        "[mac, 5]|sort",
        "[mac, 5]|max",
    ] {
        let error = filled(&format!("{{{{ {expression} }}}}")).unwrap_err();
        assert!(
            error.contains("convert the string with `|int`"),
            "{expression}: {error}"
        );
    }
}

#[test]
fn error_keeps_its_line_after_removed_whitespace_and_strings_of_several_lines() {
    let template = "#jinja2: autoescape: False\n{% if mac -%}\n\n{# a\n#}{{ 'b\nc' }}\n{{ 1 +\n typo|upper }}{% endif %}";
    let error = filled(template).unwrap_err();
    assert!(error.starts_with("line 8: "), "{error}");
}

#[test]
fn long_chains_long_texts_and_growing_lists_stay_within_the_limits() {
    for link in [
        " + n",
        " or n",
        " ~ n",
        " * n",
        " % 9",
        " == n",
        " if n else n",
        "|abs",
    ] {
        let template = format!("{{% set n = 1 %}}{{{{ n{} }}}}", link.repeat(200));
        assert!(filled(&template).is_ok(), "{link}");
    }
    for operator in ["+", "~"] {
        let template =
            format!("{{% set a = 'x' * 2**20 %}}{{% for _ in range(120) if a {operator} a %}}{{% endfor %}}");
        assert_eq!(filled(&template).as_deref(), Ok(""), "{operator}");
    }
    let growing =
        "{% set a = namespace(b=[]) %}{% for n in range(3500) %}{% set a.b = a.b + [n] %}{% endfor %}";
    assert_eq!(filled(&format!("{growing}{{{{ a.b|length }}}}")).unwrap(), "3500");
}

#[test]
fn two_columns_that_could_be_the_key_are_named_and_both_find_the_row() {
    let rows = "a,0004f2000001,0004f2000002\nb,,0004f2000003\nc,0004f2000004,\n";
    for (first, second) in [("BMC MAC", "PXE MAC"), ("MAC address", "HW address")] {
        let sheet = format!("host,{first},{second}\n{rows}");
        let (_, reason) = fault("p.csv", sheet.as_bytes()).unwrap();
        assert!(reason.contains(&format!("`{first}` and `{second}`")), "{reason}");
        for (mac, host) in [
            ("0004f2000001", "a"),
            ("0004f2000002", "a"),
            ("0004f2000003", "b"),
        ] {
            assert_eq!(
                render(b"{{ p[mac].host }}", mac, ("p.csv", sheet.as_bytes())),
                Ok(host.into())
            );
        }
        assert_eq!(fault("p.csv", sheet.replace(second, "MAC").as_bytes()), None);
    }
}

#[test]
fn what_is_missing_is_named() {
    for (template, part) in [
        ("a\n{{ serial }}", "line 2: undefined value"),
        ("{{ desk_phones['x'].line }}", "undefined value"),
        ("{% include 'gone' %}", "gone"),
        ("{% if %}", "line 1: syntax error"),
    ] {
        let error = filled(template).unwrap_err();
        assert!(error.contains(part), "{error}, expected {part}");
    }
}

#[test]
fn limits_are_named_with_their_line() {
    for (template, part) in [
        ("{{ 'x' * 10**10 }}", "more than 5000000 steps"),
        ("{{ range(10**10)|list }}", "range has too many elements"),
        ("{{ 'x'|indent(10**10, true) }}", "more than 5000000 steps"),
        (
            "{% for a in range(20) %}{{ 'x' * 2**20 }}{% endfor %}",
            "larger than 16 MiB",
        ),
        (
            "{% for a in [1] recursive %}{{ loop([1]) }}{% endfor %}",
            "recursion limit exceeded",
        ),
    ] {
        let error = filled(&format!("\n{template}")).unwrap_err();
        assert!(
            error.starts_with("line 2: ") && error.contains(part),
            "{error}, expected {part}"
        );
    }
}

#[test]
fn fuel_suffices_for_ten_thousand_rows_of_eight_lines() {
    let line = "{{ row }} {{ desk_phones[mac].line }} {{ desk_phones[mac]['<name>']|upper }}\n";
    let template = format!("{{% for row in range(10000) %}}{}{{% endfor %}}", line.repeat(8));
    assert_eq!(filled(&template).unwrap().lines().count(), 80_000);
}

#[test]
fn only_a_missing_row_of_the_device_declines() {
    let unknown = |template: &str| render(template.as_bytes(), "0004f2000000", ("p.json", PHONES.as_bytes()));
    for template in [
        "{{ p[mac].line }}",
        "{{ p[mac|upper]['line'] }}",
        "{% set phone = p[mac] %}{{ phone.line }}",
        "{% set phone = p[mac] %}{% if phone.vlan %}tagged{% endif %}",
        "{% include mac ~ '.inc' %}",
        "{{ p[request.query.mac].line }}",
        "{% if mac not in p %}{{ not_found() }}{% endif %}",
    ] {
        let result = unknown(template);
        assert!(
            matches!(result, Err(TemplateError::Declined(_))),
            "{template}: {result:?}"
        );
    }
    assert!(
        filled("{{ desk_phones[mac].lien }}")
            .unwrap_err()
            .contains("lien")
    );
    let result = unknown("{% if mac in p %}known{% endif %}{{ typo }}");
    assert!(matches!(result, Err(TemplateError::Failed(_))), "{result:?}");
}

#[test]
fn latin1_template_keeps_its_encoding() {
    let output = render(
        b"B\xfcro {{ p.name }}",
        "",
        ("p.json", r#"{"name": "Zoë"}"#.as_bytes()),
    );
    assert_eq!(output.unwrap(), b"B\xfcro Zo\xeb");
}

#[test]
fn every_way_of_saving_a_table_gives_the_same_file() {
    let clean = "mac,line,display name\n0004f2aabbcc,0117,Zoë\n0004f2aabbcd,118,Al\n";
    let texts = [
        clean.to_owned(),
        format!("\u{feff}{clean}"),
        clean.replace('\n', "\r\n"),
        clean.replace('\n', "\r"),
        clean.trim_end().to_owned(),
        clean.replace(',', ";"),
        clean.replace(',', "\t"),
        clean.replace(',', " , "),
        clean.replace('\n', ",,\n,,,,\n\n"),
        format!("sep=;\r\n{}", clean.replace(',', ";")),
        format!("Phones of the lab,,\n,,\n{clean}"),
        format!(
            "\"{}\"",
            clean.trim_end().replace(',', "\",\"").replace('\n', "\"\n\"")
        ),
        clean.replace("mac,line,display name", "MAC Address,Line,Display_Name"),
        "Line,Device,Display Name\n0117,0004f2aabbcc,Zoë\n118,0004f2aabbcd,Al\n".to_owned(),
    ];
    let spellings = [
        "00:04:F2:AA:BB:CC",
        "00-04-f2-aa-bb-cc",
        "0004.f2aa.bbcc",
        "0:4:f2:aa:bb:cc",
        "SEP0004F2AABBCC",
    ];
    let texts = texts
        .into_iter()
        .chain(spellings.map(|mac| clean.replace("0004f2aabbcc", mac)));
    let mut tables = Vec::from_iter(texts.map(|text| ("p.csv", text.into_bytes())));
    let json = r#"{"0004F2AABBCC": {"line": "0117", "display_name": "Zoë"}, "0004f2aabbcd": {}}"#;
    for (name, text) in [("p.csv", clean), ("p.txt", clean), ("p.json", json)] {
        let marked = format!("\u{feff}{text}");
        let units = [u16::to_le_bytes, u16::to_be_bytes];
        tables.extend(
            units
                .into_iter()
                .flat_map(|unit| [(name, utf16(text, unit)), (name, utf16(&marked, unit))]),
        );
        tables.push((name, marked.into_bytes()));
    }
    for (name, table) in tables {
        let shown = table.escape_ascii();
        let template = b"{{ p[mac].line }} {{ p[mac].display_name }} of {{ p|length }}";
        let output = render(template, "0004f2aabbcc", (name, &table));
        assert_eq!(output, Ok("0117 Zoë of 2".into()), "{shown}");
        assert_eq!(fault(name, &table), None, "{shown}");
    }
}

#[test]
fn quotes_keep_a_cell_as_it_is_and_lines_are_counted_with_any_ending() {
    let text = "a,b\n\n 5\" disk , \"x, \"\"y\"\" \" \n\"two\nlines\",\nlast,\"\"";
    for ending in ["\n", "\r\n", "\r"] {
        let (_, rows) = sheet_rows(text.replace('\n', ending).into_bytes()).unwrap();
        let wanted = [
            (3, ["5\" disk", "x, \"y\" "]),
            (4, ["two\nlines", ""]),
            (6, ["last", ""]),
        ];
        assert_eq!(
            rows,
            wanted.map(|(line, cells)| (line, cells.map(str::to_owned).to_vec()))
        );
    }
    for (text, part) in [
        ("a,b\n1,\"x\n2,\"y\"\n", "line 2: a quote is not closed"),
        ("a,b\n1,\"x\"\"", "line 2: a quote is not closed"),
        ("sep=§\na§b\n", "line 1: the separator must be ASCII"),
    ] {
        let error = sheet_rows(text.into()).unwrap_err();
        assert!(error.starts_with(part), "{error}");
    }
}

#[test]
fn sheet_is_refused_if_it_ends_in_the_middle_of_a_row() {
    let read =
        |text: &str| sheet_rows(format!("name,disk,note\n{text}").into_bytes()).map(|(_, rows)| rows.len());
    assert!(read("a,sda,x\nb,sd").unwrap_err().contains("middle of line 3"));
    let table = fault("p.csv", b"mac,line,name\n0004f2aabbcc,11");
    assert!(matches!(table, Some((Severity::Flawed, why)) if why.contains("middle of line 2")));
    for whole in ["a,sda,x\nb,sdb\n", "a,sda,x\nb,sdb,", "a,sda\nb,sdb"] {
        assert_eq!(read(whole), Ok(2), "{whole}");
    }
}

#[test]
fn faulty_table_names_its_cause() {
    use Severity::{Broken, Flawed};
    let cases: [(&str, &[u8], Severity, &str); 13] = [
        ("p.csv", b"", Broken, "empty"),
        ("p.csv", b"PK\x03\x04", Broken, "save it as \"CSV UTF-8\""),
        (
            "p.csv",
            b"mac,name\n0004f2aabbcc,Zo\xeb\n",
            Broken,
            "line 2 is not UTF-8",
        ),
        (
            "p.csv",
            b"mac,name\n0004f2aabbcc,\"Al\n0004f2aabbcd,Bo\n",
            Broken,
            "line 2: a quote is not closed",
        ),
        (
            "p.csv",
            b"mac,name\n0004f2aabbcc,Doe, Al\n",
            Broken,
            "line 2 has a value in column 3",
        ),
        (
            "p.csv",
            b"0004f2aabbcc,117\n",
            Broken,
            "the first row must name the columns",
        ),
        (
            "p.csv",
            b"mac,line,Line\n",
            Broken,
            "two columns are named `Line`",
        ),
        (
            "p.csv",
            b"mac\n0004f2aabbcc\n00:04:F2:AA:BB:CC\n",
            Flawed,
            "lines 2 and 3 have the same key",
        ),
        (
            "p.csv",
            b"mac,line\n4.13123E+11,117\n",
            Flawed,
            "format its column as text",
        ),
        (
            "p.csv",
            b"mac,line\n0004f2aabbcc,#N/A\n",
            Flawed,
            "the column `line` has a formula's error",
        ),
        ("p.csv", b"mac,line\n,117\n,118\n", Flawed, "`mac` is empty"),
        ("p.json", b"{\"a\": 1,\n}", Broken, "line 2"),
        (
            "p.json",
            br#"{"0004f2aabbcc": 1, "0004F2AABBCC": 2}"#,
            Flawed,
            "`0004F2AABBCC` is there twice",
        ),
    ];
    for (name, table, severity, part) in cases {
        let fault = fault(name, table);
        let is_named = |(found, reason): &(Severity, String)| *found == severity && reason.contains(part);
        assert!(
            fault.as_ref().is_some_and(is_named),
            "{}: {fault:?}",
            table.escape_ascii()
        );
    }
}

#[test]
fn value_that_looks_escaped_is_escaped_again_unless_the_author_marks_it() {
    for (template, value, output) in [
        ("{{ v }}", "R&amp;D", "R&amp;amp;D"),
        ("{{ v|safe }}", "R&amp;D", "R&amp;D"),
        ("{{ v|e }}", "R&amp;D", "R&amp;amp;D"),
        ("#jinja2: autoescape: False\n{{ v }}", "&lt;", "&lt;"),
        ("#jinja2: autoescape: True\n{{ v }}", "&lt;", "&amp;lt;"),
    ] {
        let name = path("v.json");
        let table = Table::parse(&name, format!("{value:?}").into()).unwrap();
        let variables = Variables {
            request: &TemplateRequest::new("a.xml", [192, 0, 2, 7].into(), None),
            groups: &[],
            tables: vec![(&name, table)],
        };
        let file = render_template(&path("t"), template.into(), &variables, Arc::new(|_| Ok(None))).unwrap();
        assert_eq!(String::from_utf8(file).unwrap(), output, "{template}");
    }
}
