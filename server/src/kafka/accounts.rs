//! The accounts at the upstream that belong to the certificates of Kafka clients.
//!
//! The file has the rules of Kafka's `ssl.principal.mapping.rules`, which make a name of the subject of
//! a certificate, and the accounts with these names:
//!
//! ```text
//! RULE:^CN=([^,]+),OU=Shops.*$/$1/L
//! SCRAM-SHA-256:orders:password
//! ```

mod rules;

use anyhow::{Result, anyhow};
use baton_kafka::Accounts;
use baton_raft::BoxFuture;
use baton_security::{Credentials, FileError, Reloaded, content_lines, decode_text};
use rules::{Rule, parse_rules};
use std::{
    collections::BTreeMap,
    fmt,
    path::{Path, PathBuf},
};
use x509_parser::{
    certificate::X509Certificate,
    prelude::{AttributeTypeAndValue, FromDer},
};

/// The accounts of a file.
pub struct ClientAccounts {
    file: PathBuf,
    /// Clients without an account may not authenticate themselves.
    refuses_others: bool,
    map: Reloaded<AccountMap>,
}

impl fmt::Debug for ClientAccounts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "ClientAccounts({})", self.file.display())
    }
}

impl ClientAccounts {
    pub fn open(file: &Path, refuses_others: bool) -> Result<Self> {
        let name = file.display().to_string();
        let parse = move |contents: &[Vec<u8>], _: Option<&AccountMap>| {
            let map = AccountMap::parse(&decode_text(&contents[0]));
            map.map_err(|e| FileError(format!("{name}: {e}")))
        };
        let map = Reloaded::open(vec![file.into()], parse);
        let map = map.map_err(|e| anyhow!("--kafka-accounts: {e}"))?;
        Ok(Self { file: file.into(), refuses_others, map })
    }

    /// The passwords that look like a mistake.
    pub fn doubts(&self) -> Vec<String> {
        let map = self.map.get();
        map.accounts.values().filter_map(Credentials::doubt).map(|why| self.named(&why)).collect()
    }

    fn named(&self, why: &str) -> String {
        format!("--kafka-accounts {}: {why}", self.file.display())
    }
}

impl Accounts for ClientAccounts {
    fn find(&self, certificate: Option<&[u8]>) -> Result<Option<Credentials>, String> {
        let subject = certificate.map(subject);
        let map = self.map.get();
        let name = subject.iter().flatten().find_map(|subject| map.name(subject));
        let account = name.as_ref().and_then(|name| map.accounts.get(name));
        if account.is_some() || !self.refuses_others {
            return Ok(account.cloned());
        }
        let why = match (subject, name) {
            (None, _) => "the client has no certificate".into(),
            (Some(None), _) => "cannot read the certificate's subject".into(),
            (Some(Some(subject)), None) => {
                format!("no rule applies to the certificate of {subject}")
            }
            (Some(Some(subject)), Some(name)) => format!("{name} has no account, for {subject}"),
        };
        Err(format!("{why}: see {}", self.file.display()))
    }

    fn reload(&self) -> Vec<PathBuf> {
        self.map.reload()
    }

    fn revocation<'a>(
        &'a self,
        certificate: Option<&'a [u8]>,
        user: Option<&'a str>,
    ) -> BoxFuture<'a, String> {
        Box::pin(self.map.wait_for(move |_| match self.find(certificate) {
            Ok(account) if account.as_ref().map(|a| a.user.as_str()) == user => None,
            Ok(_) => Some(self.named("the client's account has changed")),
            Err(why) => Some(why),
        }))
    }
}

/// The content of a file.
struct AccountMap {
    rules: Vec<Rule>,
    accounts: BTreeMap<String, Credentials>,
}

impl AccountMap {
    /// The error does not contain passwords.
    fn parse(text: &str) -> Result<Self, String> {
        let (mut rules, mut accounts) = (Vec::new(), BTreeMap::new());
        for (number, line) in content_lines(text) {
            let error = |e: &dyn fmt::Display| format!("line {number}: {e}");
            if line.starts_with("RULE:") || line.starts_with("DEFAULT") {
                rules.extend(parse_rules(line).map_err(|e| error(&e))?);
                continue;
            }
            let account: Credentials = line.parse().map_err(|e| {
                error(&format!("{e}, or a rule that begins with RULE: or is DEFAULT"))
            })?;
            let name = account.user.clone();
            if accounts.insert(name.clone(), account).is_some() {
                return Err(error(&format!("{name} has two accounts")));
            }
        }
        if accounts.is_empty() {
            return Err("it contains no account".into());
        }
        if rules.is_empty() {
            rules.push(Rule::Default);
        }
        Ok(Self { rules, accounts })
    }

    /// The name that the first matching rule makes of a subject.
    fn name(&self, subject: &str) -> Option<String> {
        self.rules.iter().find_map(|rule| rule.apply(subject))
    }
}

/// The attributes that have a name in RFC 2253. Others appear with their number.
const ATTRIBUTES: [(&str, &str); 9] = [
    ("2.5.4.3", "CN"),
    ("2.5.4.6", "C"),
    ("2.5.4.7", "L"),
    ("2.5.4.8", "ST"),
    ("2.5.4.9", "STREET"),
    ("2.5.4.10", "O"),
    ("2.5.4.11", "OU"),
    ("0.9.2342.19200300.100.1.1", "UID"),
    ("0.9.2342.19200300.100.1.25", "DC"),
];

/// The subject of a certificate in the form of RFC 2253, as Java and so Kafka writes it.
fn subject(certificate: &[u8]) -> Option<String> {
    let (_, certificate) = X509Certificate::from_der(certificate).ok()?;
    let names = certificate.subject().iter_rdn();
    let names: Option<Vec<String>> = names
        .map(|name| Some(name.iter().map(attribute).collect::<Option<Vec<_>>>()?.join("+")))
        .collect();
    let mut names = names?;
    names.reverse();
    Some(names.join(","))
}

fn attribute(attribute: &AttributeTypeAndValue) -> Option<String> {
    let number = attribute.attr_type().to_id_string();
    let Some((_, name)) = ATTRIBUTES.iter().find(|(id, _)| *id == number) else {
        let value = attribute.attr_value();
        // A longer value has a length of several bytes, and no rule needs it.
        let length = u8::try_from(value.data.len()).ok().filter(|length| *length < 128)?;
        let tag = u8::try_from(value.header.tag().0).ok()?;
        let bytes = [&[tag, length], value.data].concat();
        return Some(format!("{number}=#{}", hex::encode(bytes)));
    };
    let value = text(attribute.attr_value().header.tag().0, attribute.attr_value().data)?;
    let inner = value.trim_matches(' ');
    let blanks = |text: &str| "\\ ".repeat(text.len());
    let mut out =
        format!("{name}={}", blanks(&value[..value.len() - value.trim_start_matches(' ').len()]));
    for c in inner.chars() {
        if ",=+<>#;\"\\".contains(c) {
            out.push('\\');
        }
        out.push(c);
    }
    if !inner.is_empty() {
        out.push_str(&blanks(&value[value.trim_end_matches(' ').len()..]));
    }
    Some(out)
}

/// Decodes an ASN.1 string with this tag.
fn text(tag: u32, bytes: &[u8]) -> Option<String> {
    const T61_STRING: u32 = 20;
    const BMP_STRING: u32 = 30;
    match tag {
        T61_STRING => Some(bytes.iter().copied().map(char::from).collect()),
        BMP_STRING => {
            let units = bytes.as_chunks().0.iter().copied().map(u16::from_be_bytes);
            char::decode_utf16(units).collect::<Result<_, _>>().ok()
        }
        _ => String::from_utf8(bytes.to_vec()).ok(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use x509_parser::pem::Pem;

    fn name(rules: &str, subject: &str) -> Option<String> {
        let accounts = format!("{rules}\nPLAIN:any:password");
        AccountMap::parse(&accounts).expect("valid").name(subject)
    }

    #[test]
    fn rules_make_the_same_names_as_in_kafka() {
        let subject = "CN=Shop 1,OU=Users,O=Ex\\, Inc";
        for (rules, expected) in [
            ("", Some(subject)),
            ("DEFAULT", Some(subject)),
            ("RULE:^CN=(.*?),OU=Users.*$/$1/", Some("Shop 1")),
            ("RULE:^CN=(.*?),OU=Admins.*$/$1/", None),
            ("RULE:^CN=([^,]+),.*$/$1@$2/L, DEFAULT", Some("shop 1@$2")),
            ("RULE:^CN=(\\w+) (\\d).*$/$2-$10\\/\\$/U", Some("1-SHOP0/$")),
            ("RULE:CN=x/y/\n# a comment\nRULE:.*O=(.*)/$1/U,DEFAULT", Some("EX\\, INC")),
            ("RULE:^CN=(.*?)$/first/", Some("first")),
            ("RULE:CN=Shop/part/", None),
        ] {
            assert_eq!(name(rules, subject).as_deref(), expected, "{rules}");
        }
    }

    /// The expected names are those of `SslPrincipalMapper` in Kafka 4.4.
    #[test]
    fn rules_have_the_meaning_of_java() {
        for (rule, expected) in [
            ("RULE:^CN=(?<name>[^,]+),.*$/x-${name}/", Some("x-orders")),
            ("RULE:.*/guest/", Some("guestguest")),
            ("RULE:^(?:.*)$/guest/", Some("guest")),
            ("RULE:(.*)/$1/L", Some("cn=orders,ou=läden")),
            ("RULE:CN=(.*?)(,.*)?/x-$1/", Some("x-orders,OU=Läden")),
            ("RULE:CN=(.*?),.*/$1/", Some("orders")),
            ("RULE:CN|CN=.*/x/", Some("x=orders,OU=Läden")),
            (r"RULE:^CN=(\p{Alnum}+),.*$/x-$1/", Some("x-orders")),
            (r"RULE:^CN=[\w-]+,OU=(\w+)$/$1/", None),
        ] {
            assert_eq!(name(rule, "CN=orders,OU=Läden").as_deref(), expected, "{rule}");
        }
    }

    #[test]
    fn old_string_types_are_decoded() {
        assert_eq!(text(20, b"orders_\xe4").as_deref(), Some("orders_ä"));
        assert_eq!(text(30, b"\0o\x20\xac").as_deref(), Some("o€"));
    }

    #[test]
    fn errors_name_the_line_and_no_password() {
        for (text, word) in [
            ("", "no account"),
            ("RULE:a/b/", "no account"),
            ("\nRULE:a/b", "line 2: \"RULE:a/b\" is not"),
            ("RULE:(/b/", "unclosed group"),
            ("RULE:(?!a)b/b/", "cannot use look-around"),
            ("RULE:a/b/X", "a comma is missing"),
            ("shop:secret", "line 1: expected MECHANISM"),
            ("PLAIN:shop:secret\nPLAIN:shop:secret", "line 2: shop has two accounts"),
        ] {
            let error = AccountMap::parse(text).err().expect(word);
            assert!(error.contains(word) && !error.contains("secret"), "{text:?}: {error}");
        }
    }

    /// The expected texts are those of `X500Principal.getName` in Java 17.
    #[test]
    fn subjects_have_the_form_that_java_writes() {
        let found = Pem::iter_from_buffer(include_bytes!("subjects.pem"))
            .map(|pem| subject(&pem.expect("a certificate").contents).expect("a subject"));
        let expected = [
            "CN=\\ Ann Ö\\+x\\ ,2.5.4.12=#0c024472,UID=u1,\
             1.2.840.113549.1.9.1=#160f616e6e406578616d706c652e636f6d,DC=test,OU=\\#shops,\
             O=Ex\\, A\\=B \\\"C\\\" \\<d\\>\\;e,C=DE",
            "CN=Shop 1,L=b+OU=a,O=Ex\\\\y",
        ];
        assert!(found.eq(expected));
    }

    #[test]
    fn a_changed_file_is_used_if_it_is_valid() {
        let file = std::env::temp_dir().join(format!("baton-accounts-{}", std::process::id()));
        let write = |text: &str| std::fs::write(&file, text).expect("written");
        write("RULE:^CN=(.*?),.*$/shop/\nPLAIN:shop:first");
        let certificate = Pem::iter_from_buffer(include_bytes!("subjects.pem")).next();
        let certificate = certificate.expect("the first one").expect("a certificate").contents;
        for refuses_others in [false, true] {
            write("RULE:^CN=(.*?),.*$/shop/\nPLAIN:shop:first");
            let accounts = ClientAccounts::open(&file, refuses_others).expect("valid");
            let password = || {
                let found = accounts.find(Some(&certificate));
                found.map(|account| account.map(|account| account.password))
            };
            assert_eq!(password(), Ok(Some("first".into())));
            let mut revocation = accounts.revocation(Some(&certificate), Some("shop"));
            let mut context = std::task::Context::from_waker(std::task::Waker::noop());
            write("PLAIN:shop");
            assert_eq!(accounts.reload(), [file.as_path()]);
            assert_eq!(password(), Ok(Some("first".into())));
            write("RULE:^CN=(.*?),.*$/shop/\nPLAIN:shop:rotated");
            accounts.reload();
            assert!(revocation.as_mut().poll(&mut context).is_pending());
            write("RULE:^CN=(.*?),.*$/shop/\nPLAIN:other:second");
            accounts.reload();
            assert!(revocation.as_mut().poll(&mut context).is_ready());
            assert_eq!(password().is_err(), refuses_others);
            assert_eq!(accounts.find(None).is_err(), refuses_others);
        }
        std::fs::remove_file(file).expect("removed");
    }
}
