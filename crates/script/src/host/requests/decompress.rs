//! Decompresses a response, so that scripts can read it and its secrets can be masked.

use std::io::Read;

use flate2::bufread::{DeflateDecoder, MultiGzDecoder, ZlibDecoder};

use crate::host::outgoing::{Flaw, HttpResponse};

const LAYERS_MAX: usize = 3;
/// Values that change nothing. Some servers send the last three by mistake.
const UNCHANGED: [&str; 6] = ["", "identity", "chunked", "none", "binary", "utf-8"];

/// Decodes the body up to `bytes_max`, or drops it if it cannot be decoded.
pub(super) fn decompress(response: &mut HttpResponse, bytes_max: usize) {
    let names = ["content-encoding", "transfer-encoding"];
    let layers: Vec<String> = (names.iter().filter_map(|name| response.headers.get(*name)))
        .flat_map(|list| list.split(','))
        .map(|layer| layer.trim().to_ascii_lowercase())
        .filter(|layer| !UNCHANGED.contains(&layer.as_str()))
        .collect();
    if layers.is_empty() || response.body.is_empty() {
        return;
    }
    for layer in layers.iter().rev() {
        let inflated = inflate(layer, &response.body, bytes_max);
        match inflated.filter(|_| layers.len() <= LAYERS_MAX) {
            Some((mut body, _)) if body.len() > bytes_max => {
                body.truncate(bytes_max);
                (response.body, response.truncated) = (body, true);
                response.flaw = Some(Flaw::TooLarge);
            }
            Some((body, is_whole)) if is_whole || response.truncated => response.body = body,
            _ => return response.drop_body(Flaw::Undecodable),
        }
    }
    response.headers.retain(|name, _| !names.contains(&name.as_str()) && name != "content-length");
}

/// Returns up to one byte more than `bytes_max`, and whether decoding met no error.
pub(super) fn inflate(encoding: &str, data: &[u8], bytes_max: usize) -> Option<(Vec<u8>, bool)> {
    let decoder: Box<dyn Read + '_> = match (encoding, data) {
        ("gzip" | "x-gzip", _) => Box::new(MultiGzDecoder::new(data)),
        ("deflate", [a, b, ..]) if a & 0x0f == 8 && u16::from_be_bytes([*a, *b]) % 31 == 0 => {
            Box::new(ZlibDecoder::new(data))
        }
        // Some servers omit the zlib wrapper.
        ("deflate", _) => Box::new(DeflateDecoder::new(data)),
        _ => return None,
    };
    let mut decoded = Vec::new();
    let is_whole = decoder.take(bytes_max as u64 + 1).read_to_end(&mut decoded).is_ok();
    Some((decoded, is_whole))
}

#[cfg(test)]
mod tests {
    use std::io::Read;

    use flate2::Compression;
    use flate2::bufread::{DeflateEncoder, GzEncoder, ZlibEncoder};

    use super::{Flaw, HttpResponse, decompress};

    fn all(mut encoder: impl Read) -> Vec<u8> {
        let mut encoded = Vec::new();
        encoder.read_to_end(&mut encoded).unwrap();
        encoded
    }

    #[test]
    fn a_body_is_decoded_within_the_limit_or_dropped() {
        let (text, level) = (&b"an order"[..], Compression::fast());
        let gzip = |data: &[u8]| all(GzEncoder::new(data, level));
        let zlib = all(ZlibEncoder::new(text, level));
        for (encoding, body, decoded, flaw) in [
            ("GZIP", gzip(text), text, None),
            ("deflate", zlib.clone(), text, None),
            ("deflate", all(DeflateEncoder::new(text, level)), text, None),
            ("deflate, gzip", gzip(&zlib), text, None),
            ("identity", text.to_vec(), text, None),
            ("br", Vec::new(), &[], None),
            ("gzip", gzip(&[b'x'; 10_000]), &[b'x'; 100], Some(Flaw::TooLarge)),
            ("gzip", gzip(text)[..15].to_vec(), &[], Some(Flaw::Undecodable)),
            ("deflate", zlib[..6].to_vec(), &[], Some(Flaw::Undecodable)),
            ("br", text.to_vec(), &[], Some(Flaw::Undecodable)),
        ] {
            let mut response = HttpResponse::new(200);
            response.headers.insert("content-encoding".to_owned(), encoding.to_owned());
            response.body = body;
            decompress(&mut response, 100);
            assert_eq!((&response.body[..], response.flaw), (decoded, flaw), "{encoding}");
            assert_eq!(response.truncated, flaw.is_some());
        }
    }
}
