use super::*;

fn utf16(text: &str, unit: fn(u16) -> [u8; 2]) -> Vec<u8> {
    format!("\u{feff}{text}").encode_utf16().flat_map(unit).collect()
}

#[test]
fn what_cannot_be_taken_exactly_is_refused_with_its_line() {
    let start = utf16("a\nb", u16::to_le_bytes);
    for bytes in [
        b"a\ncaf\xe9\n".to_vec(),
        b"a\nb\tc\n".to_vec(),
        "a\n\u{feff}b".into(),
        format!("a\n{}", "é".repeat(125)).into_bytes(),
        [&start[..], &[0x00, 0xd8]].concat(),
        [&start[..], &[0x61]].concat(),
        [&utf16("a\r\n", u16::to_le_bytes)[..], b"cato\r\n"].concat(),
        [&utf16("a\r\n", u16::to_be_bytes)[..], b"cato\r\n"].concat(),
    ] {
        assert!(read(&bytes, "").unwrap_err().starts_with("line 2: "), "{bytes:?}");
    }
    let unmarked = &utf16("acme\nbolt\n", u16::to_le_bytes)[2..];
    assert!(read(unmarked, "").unwrap_err().starts_with("line 1: "));
    let too_many: String = (0..=KEYS_MAX).map(|n| format!("{n}\n")).collect();
    assert!(read(too_many.as_bytes(), "").unwrap_err().starts_with("line 100001: "));
}

const NAMES: [&str; 4] = ["Cato, Inc.", "acme", "say \"hi\"", "注文 | c++"];

/// `option` is a format, a column, or empty.
fn read(bytes: &[u8], option: &str) -> Result<KeyList, String> {
    let format = <Format as clap::ValueEnum>::from_str(option, false).ok();
    let column = (format.is_none() && !option.is_empty()).then(|| option.into());
    parse(bytes, &ListOptions { format, column, ..ListOptions::default() })
}

fn assert_in_every_encoding(text: &str, option: &str, names: &[&str]) {
    for line_end in ["\n", "\r\n", "\r"] {
        for text in [text, text.trim_end_matches('\n')].map(|text| text.replace('\n', line_end)) {
            let [little, big] = [utf16(&text, u16::to_le_bytes), utf16(&text, u16::to_be_bytes)];
            for bytes in [text.clone().into(), format!("\u{feff}{text}").into(), little, big] {
                let list = read(&bytes, option).unwrap_or_else(|e| panic!("{text:?}: {e}"));
                assert_eq!(Vec::from_iter(list.names.keys()), names, "{text:?}");
            }
        }
    }
}

/// Each recorded output follows a line with `$` and the column.
#[test]
fn every_style_of_psql_gives_the_same_names() {
    for sample in include_str!("psql.txt").split('$').skip(1) {
        let (column, text) = sample.split_once('\n').unwrap();
        assert_in_every_encoding(text, column.trim(), &NAMES);
    }
    assert_in_every_encoding(" id  \n-----\n   1\n 300\n \n(3 Zeilen)\n", "", &["1", "300"]);
    assert_in_every_encoding(" id | name \n----+------\n  1 | a\n(1 row)\n", "name", &["a"]);
    assert_in_every_encoding(" name \n------\n(0 rows)\n", "", &[]);
}

#[test]
fn every_dialect_of_csv_gives_the_same_names() {
    for separator in delimited::SEPARATORS {
        for quotes in [csv::QuoteStyle::Necessary, csv::QuoteStyle::Always] {
            for (top, option, columns) in [
                ("", "csv", 1..2),
                ("name\n", "name", 1..2),
                ("", "2", 0..3),
                ("id,Name,note\n", "name", 0..3),
                ("sep=,\nid,name,note\n", "name", 0..3),
                ("Tenants,,\n,,\nid,name,note\n\n", "name", 0..3),
                ("Name\nid,name,note\n", "name", 0..3),
            ] {
                let top = top.replace(',', &char::from(separator).to_string()).into_bytes();
                let mut builder = csv::WriterBuilder::new();
                let mut writer = builder.delimiter(separator).quote_style(quotes).from_writer(top);
                for name in NAMES {
                    writer.write_record(&["7", name, "two\nlines"][columns.clone()]).unwrap();
                }
                let text = String::from_utf8(writer.into_inner().unwrap()).unwrap();
                assert_in_every_encoding(&text, option, &NAMES);
            }
        }
    }
}

#[test]
fn plain_lines_stay_literal() {
    for (text, option, warning) in [
        ("acme\n\n#1 café/🦀\n  \nacme\n b \n", "", "1 name, the first in line 6"),
        ("acme\nCato, Inc.\n", "", ""),
        ("[eu] acme\n---\n(2 more)x\n", "", ""),
        ("1,acme\n2,bolt\n", "lines", ""),
        ("[\"acme\"]\n", "lines", ""),
        ("name\n----\nacme\n(1 row)\n", "lines", ""),
    ] {
        let names: BTreeSet<&str> = text.lines().filter(|line| !line.trim().is_empty()).collect();
        assert_in_every_encoding(text, option, &Vec::from_iter(names));
        let given = read(text.as_bytes(), option).unwrap().warnings.concat();
        assert!(given.contains(warning) && given.is_empty() == warning.is_empty(), "{text}{given}");
    }
}

#[test]
fn a_damaged_or_ambiguous_list_is_refused_with_the_cause() {
    for (text, option, cause) in [
        ("[\"a\",\n\"b", "", "line 2: not a JSON array"),
        ("[{\"name\": \"a\"}]", "", "item 1: the field \"name\" is unknown"),
        ("[{\"key\": \"a\", \"state\": \"free\"}]", "", "keys list -o json"),
        ("[{\"value\": \"a\"}]", "", "\"key\" is missing"),
        ("[\"a\", null]", "", "item 2: the key is null"),
        ("[1.5]", "", "neither a string nor an integer"),
        ("[{\"key\": \"a\", \"pool\": \"e u\"}]", "", "item 1: the pool \"e u\" of \"a\""),
        ("[\"a\", \"b\\n\"]", "", "item 2"),
        (" a | b \n---+---\n 1 | 2\n", "", "--column"),
        (" a | b \n---+---\n 1 | 2 | 3\n", "b", "line 3: expected 2 columns"),
        (" a \n---\n 1\n(2 rows)\n", "", "counts 2 rows"),
        (" a \n---\n 1+\n 2\n", "", "spans lines"),
        (" a \n---\n 1\n(1 row)\nb\n", "", "line 5: text follows"),
        ("a b\n- -\n1 2\n(1 row)\n", "", "no borders"),
        ("-[ RECORD 1 ]\nname | a\n", "", "without -x"),
        ("name\nacme\n", "csv", "--column name"),
        ("1,acme\n2,bolt\n", "csv", "2 columns"),
        ("a;1,5\nb;2,5\n", "1", "could be the separator"),
        ("id,name\n1,a\n", "nmae", "id, name"),
        ("id,name\n1,a\n", "0", "no column 0"),
        ("name,name\na,b\n", "name", "several columns"),
        ("id,name\n\n1,Cato, Inc.\n", "name", "line 3: expected 2 columns"),
        ("id,name\n1,\n", "name", "column 2 is empty"),
        ("id,name\n1,a\nid,name\n", "name", "header is repeated"),
        ("name,note\na,\"x\nb,y\n", "name", "line 2: a quote"),
        ("name\n\"Cato, I", "name", "line 2: a quote"),
    ] {
        let error = read(text.as_bytes(), option).unwrap_err();
        assert!(error.contains(cause), "{text:?}: {error}");
        assert!(!(text.starts_with('[') && error.contains("--format lines")), "{error}");
    }
}

#[test]
fn no_key_is_replaced_by_its_quoted_or_padded_form() {
    for (key, text, cause) in [
        ("a", "\"a\"", Some("quoted")),
        ("it's", " 'it''s'", Some("quoted")),
        ("a\"b", r#""a""b""#, Some("quoted")),
        ("a\"b", r#""a\"b""#, Some("quoted")),
        ("a", "a ", Some("padded")),
        ("a", "\u{a0}a\u{200b}", Some("padded")),
        ("a", "[\" a\"]", Some("padded")),
        ("a ", " n \n---\n a \n", Some("does not show the spaces")),
        ("a", "a\n\"a\"", None),
        ("\"a\"", "\"a\"", None),
        ("\"a\"", "a\n b", None),
    ] {
        let list = read(text.as_bytes(), "").unwrap();
        assert!(list.may_replace_keys(), "{text}");
        match (list.check_replacements(&[key.into()].into()), cause) {
            (Err(error), Some(cause)) => assert!(error.contains(cause), "{error}"),
            (result, cause) => assert_eq!((result, cause), (Ok(()), None), "{text}"),
        }
    }
}

#[test]
fn rows_between_stray_quotes_cause_a_warning() {
    let warnings = |text: &str| read(text.as_bytes(), "Name").unwrap().warnings.concat();
    assert!(warnings("Name,N\na,\"5 inch\nb,y\nc,6\"\nd,z").starts_with("line 2: a quoted"));
    assert_eq!(warnings("Name,N\na,\"two\nlines\"\nd,z"), "");
}

fn read_details(text: &str) -> Result<Vec<NewKey>, String> {
    let options = ListOptions {
        column: Some("name".into()),
        value_column: Some("url".into()),
        pool_column: Some("region".into()),
        weight_column: Some("size".into()),
        format: None,
    };
    parse(text.as_bytes(), &options).map(KeyList::into_keys)
}

#[test]
fn an_inventory_is_the_same_in_every_format() {
    let key = |key: &str, value: &str, pool: &str, weight| NewKey {
        key: key.into(),
        value: Some(value.into()),
        pool: Some(pool.into()),
        weight: Some(weight),
    };
    let expected = [
        key("17", "19090", "us", 2),
        key("acme", "https://a/?x=1", "eu", 3),
        key("bolt", "", "default", 1),
    ];
    let csv = "name,url,region,size\n17,19090,us,2\nacme,https://a/?x=1,eu,3\nbolt,,,\nbolt,,,\n";
    for text in [
        csv.into(),
        csv.replace(',', ", "),
        csv.replace(',', ";"),
        csv.replace(',', "\t"),
        csv.replace(",2\n", ",2.0\n").replace("19090", "\"19090\""),
        csv.replace(',', "|") + "(4 rows)\n",
        " name |      url       | region | size \n------+----------------+--------+------\n \
         17   | 19090          | us     |    2\n acme | https://a/?x=1 | eu     | 3.00\n \
         bolt |                |        |     \n(3 rows)\n"
            .into(),
    ] {
        assert_eq!(read_details(&text).unwrap(), expected, "{text}");
    }
    let json = r#"[{"key": 17, "value": 19090, "pool": "us", "weight": 2.0},
        {"key": "acme", "value": "https://a/?x=1", "pool": "eu", "weight": "3"},
        {"key": "bolt", "value": null, "pool": null, "weight": null}]"#;
    for text in [json.into(), json.replace("null", "\"\"")] {
        assert_eq!(read(text.as_bytes(), "").unwrap().into_keys(), expected, "{text}");
    }
    for (text, option) in [
        ("17\nacme\n", ""),
        ("[17, {\"key\": \"acme\"}]", ""),
        ("name,url\n17,a\nacme,b\n", "name"),
        (" name \n------\n 17\n acme\n(2 rows)\n", ""),
    ] {
        let keys = read(text.as_bytes(), option).unwrap().into_keys();
        assert_eq!(keys, ["17", "acme"].map(NewKey::named), "{text}");
    }
}

#[test]
fn quotes_keep_the_spaces_around_a_value() {
    let keys = read_details("name,url,region,size\nacme,\" a, \"\"b\"\" \",,\n").unwrap();
    assert_eq!(keys[0].value.as_deref(), Some(" a, \"b\" "));
}

#[test]
fn a_column_that_looks_like_a_detail_is_not_ignored_silently() {
    for text in ["key,Value,note\na,b,c\n", "key|Value|note\na|b|c\n(1 row)\n"] {
        let warnings = |column| read(text.as_bytes(), column).unwrap().warnings.concat();
        assert!(warnings("key").ends_with("--value-column value"), "{text}");
        assert_eq!(warnings("value"), "");
    }
}

#[test]
fn doubtful_details_are_refused_with_their_line() {
    for (text, problem) in [
        ("name,url,region,size\na,x,eu,1\na,y,eu,1\n", "line 3: \"a\" has another value"),
        ("name,url,region,size\na,x,eu,1.5\n", "line 2: the weight \"1.5\""),
        ("name,url,region,size\na,x,e/u,1\n", "line 2: the pool \"e/u\" of \"a\""),
        ("name,url,region,size\na, \"x\",eu,1\n", "line 2: a space precedes the quote"),
        ("name,link,region,size\na,x,eu,1\n", "Pass --value-column"),
    ] {
        let error = read_details(text).unwrap_err();
        assert!(error.contains(problem), "{error}");
    }
}

fn check_doubts(text: &str, option: &str, keys: &[&str]) -> Result<(), String> {
    let keys = keys.iter().map(|key| key.to_string()).collect();
    read(text.as_bytes(), option)?.find_doubts().iter().try_for_each(|doubt| doubt.check(&keys))
}

#[test]
fn doubtful_lines_are_refused_unless_the_group_has_such_keys() {
    for (text, cause, similar_key) in [
        ("acme\n<<<<<<< HEAD\n", "line 2: \"<<<<<<< HEAD\" looks like a merge", "<<<<<<< a"),
        ("# owner\nacme\n", "a comment", "#general"),
        ("acme\n  // old\n", "a comment", "//host/share"),
        ("- bolt\n", "YAML", "- cato"),
        ("<html>\n", "HTML", "<html"),
        ("acme  # moved in May\nbolt\n", "end in a comment", "team #general"),
        ("acme -- moved\n", "end in a comment", "a -- b"),
        (
            "{\n  \"keys\": [\n    \"acme\",\n    \"bolt\"\n  ]\n}\n",
            "line 1: \"{\" looks like JSON",
            "",
        ),
        ("{ \"keys\": [\"acme\"] }\n", "JSON", "{\"a\":1}"),
        ("{\"key\":\"acme\"}\n{\"key\":\"bolt\"}\n", "JSON", "{\"a\":1}"),
        ("[\"eu\",1]\n[\"us\",2]\n", "JSON", "[\"asia\",3]"),
        ("key,value,pool\nacme,a,eu\n", "--column", "Cato, Inc."),
        ("1;acme\n2;bolt\n", "--format csv", "3;cato"),
        ("acme\n\"Cato, Inc.\"\n", "--format csv", "\"bolt\""),
        ("name\nacme\n", "--column", "name"),
    ] {
        let error = check_doubts(text, "", &["acme", "Store #12"]).unwrap_err();
        assert!(error.contains(cause) && error.ends_with("--format lines"), "{error}");
        assert_eq!(
            check_doubts(text, "", &[similar_key]).is_ok(),
            !similar_key.is_empty(),
            "{text}"
        );
    }
    for (text, option) in [
        (
            "Store #12\n-1\n/var/a\n*.example\n<a@example>\nC#\nname\nCato, Inc.\nhttp://a\n[eu] a",
            "",
        ),
        (r##"["#general", "a # b"]"##, ""),
        ("name\n#general\n", "name"),
    ] {
        assert_eq!(check_doubts(text, option, &[]), Ok(()));
    }
}
