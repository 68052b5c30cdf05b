//! The formats of libpq's password file and service file.

/// The password of the first line that matches host, port, database and user.
pub(super) fn password(file: &[u8], wanted: [&str; 4]) -> Option<Vec<u8>> {
    file.split(|byte| *byte == b'\n').filter(|line| !line.starts_with(b"#")).find_map(|line| {
        let mut rest = line.strip_suffix(b"\r").unwrap_or(line);
        for wanted in wanted {
            let (value, after) = field(rest);
            rest = if rest.starts_with(b"*:") || value == wanted.as_bytes() {
                after?
            } else {
                // libpq also matches an IPv6 address whose colons are not escaped.
                rest.strip_prefix(wanted.as_bytes())?.strip_prefix(b":")?
            };
        }
        Some(field(rest).0)
    })
}

/// The unescaped first field, and what follows its colon.
fn field(line: &[u8]) -> (Vec<u8>, Option<&[u8]>) {
    let (mut value, mut bytes) = (Vec::new(), line.iter());
    while let Some(byte) = bytes.next() {
        match byte {
            b':' => return (value, Some(bytes.as_slice())),
            b'\\' => value.push(*bytes.next().unwrap_or(byte)),
            _ => value.push(*byte),
        }
    }
    (value, None)
}

/// The numbered lines of a service's section, without comments.
pub(super) fn service<'a>(file: &'a str, name: &str) -> Option<Vec<(usize, &'a str)>> {
    let heading = format!("[{name}]");
    let mut lines = (1..).zip(file.lines().map(str::trim_ascii));
    lines.find(|(_, line)| line.starts_with(&heading))?;
    let section = lines.take_while(|(_, line)| !line.starts_with('['));
    Some(section.filter(|(_, line)| !line.is_empty() && !line.starts_with('#')).collect())
}
