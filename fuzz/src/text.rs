//! Users' text files.

use sendoff_core::text::{self, Line, Lines};

use crate::Target;

/// Reading a file whole and line by line gives the same lines.
pub(crate) const TEXT: Target = Target {
    name: "text",
    run: same_lines,
    seeds: &[
        b"\xef\xbb\xbfa\r\n\nb\ra line that is longer than the limit\nc",
        b"\xff\xfea\0\r\0\n\0\x3d\xd8\x1f\xdc",
    ],
};

fn same_lines(data: &[u8]) {
    const LIMIT: usize = 8;
    let whole = text::read(data, data.len());
    let Ok(mut lines) = Lines::new(data, LIMIT) else { return assert!(whole.is_err()) };
    while let Ok(Some(line)) = lines.read() {
        let Ok(whole) = &whole else { continue };
        let same = (1..).zip(whole.lines()).find(|(number, _)| *number == lines.number());
        let same = same.unwrap_or_default().1;
        let same = same.strip_prefix(text::BYTE_ORDER_MARK).unwrap_or(same);
        assert_eq!(line, if same.len() > LIMIT { Line::TooLong } else { Line::Text(same.into()) });
    }
}
