//! PostgreSQL's text for arrays, `hstore`, bit strings and bytes.

/// Takes a quoted or bare word. `None` within is NULL.
fn word(rest: &mut &str) -> Option<Option<String>> {
    let Some(quoted) = rest.strip_prefix('"') else {
        let bare;
        (bare, *rest) = rest.split_at(rest.find(',').unwrap_or(rest.len()));
        return (!bare.starts_with('{')).then(|| (bare != "NULL").then(|| bare.to_owned()));
    };
    let (mut text, mut chars) = (String::new(), quoted.chars());
    loop {
        match chars.next()? {
            '"' => break,
            '\\' => text.push(chars.next()?),
            other => text.push(other),
        }
    }
    *rest = chars.as_str();
    Some(Some(text))
}

/// The elements of an array with one dimension.
pub(super) fn array(text: &str) -> Option<Vec<Option<String>>> {
    // Bounds such as `[2:3]=` may precede the brace.
    let (mut rest, mut items) = (text.split_once('{')?.1.strip_suffix('}')?, Vec::new());
    while !rest.is_empty() {
        items.push(word(&mut rest)?);
        rest = rest.strip_prefix(',').unwrap_or(rest);
    }
    Some(items)
}

/// The pairs in the order of the `java.util.HashMap` that Debezium reads them into.
pub(super) fn hstore(mut rest: &str) -> Option<Vec<(String, Option<String>)>> {
    let mut pairs = Vec::new();
    while !rest.is_empty() {
        let key = word(&mut rest)??;
        rest = rest.strip_prefix("=>")?;
        pairs.push((key, word(&mut rest)?));
        rest = rest.strip_prefix(", ").unwrap_or(rest);
    }
    let buckets = u32::try_from((pairs.len() * 4).div_ceil(3).next_power_of_two().max(16)).ok()?;
    pairs.sort_by_cached_key(|(key, _)| {
        let units = key.encode_utf16().map(u32::from);
        let hash = units.fold(0_u32, |hash, unit| hash.wrapping_mul(31).wrapping_add(unit));
        (hash ^ (hash >> 16)) % buckets
    });
    Some(pairs)
}

/// Little-endian, without trailing zeros, as from `java.util.BitSet`.
pub(super) fn bits(text: &str) -> Vec<u8> {
    let bytes = text.trim_start_matches('0').as_bytes().rchunks(8);
    bytes.map(|digits| digits.iter().fold(0, |byte, digit| (byte << 1) | (digit & 1))).collect()
}

pub(super) fn unhex(text: &str) -> Vec<u8> {
    let nibble = |digit: u8| ((digit & 15) + 9 * (digit >> 6)) & 15;
    let pairs = text.strip_prefix("\\x").unwrap_or(text).as_bytes().as_chunks().0.iter();
    pairs.map(|[high, low]| (nibble(*high) << 4) | nibble(*low)).collect()
}
