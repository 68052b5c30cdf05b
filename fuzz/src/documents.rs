//! Partners' CSV and XML, as a script reads and writes them.

use sendoff_script::{Code, ScriptError, csv_again, xml_again};

use crate::{Target, assert_no_secret};

pub(crate) const CSV: Target = Target {
    name: "script-csv",
    run: csv,
    seeds: &[
        b"id,name\r\n007,\"a \"\"b\"\",\r\nc\"\r\n\r\n8,12\" pan\r\n",
        b"\xef\xbb\xbfsep=;\nid;name;\r1,5;\"\";\n;;\n\x1a",
        b"\xff\xfea\0\t\0b\0\n\0\xe9\0\t\0\"\0\"\0",
        b"s3cReT-Qz7|s3cReT-Qz7\n\"s3cReT-Qz7",
    ],
};

pub(crate) const XML: Target = Target {
    name: "script-xml",
    run: |data| check(xml_again, data, b""),
    seeds: &[
        b"<?xml version='1.0' encoding='latin1'?>\r\n<a b='\xe9&#10;&lt;'>\n <c/>\n</a>",
        b"<?xml version='1.0' encoding='latin1'?><a>\xc3\xb6 \xc9\xae</a>",
        b"<!DOCTYPE a SYSTEM 'a.dtd' [<!ENTITY e 'x'><!-- c -->]><a>&amp;<![CDATA[<]]><?p i?></a>",
        b"<p:a xmlns:p='u' xmlns:q='u' xmlns='v' q:b='1'>x<c xmlns='' xml:space='preserve'/></p:a>",
        b"\xff\xfe<\0a\0/\0>\0",
        b"<s3cReT-Qz7 s3cReT-Qz7='s3cReT-Qz7'>&#x73;s3cReT-Qz7<!--s3cReT-Qz7--></s3cReT-Qz7>",
    ],
};

fn csv(data: &[u8]) {
    for header in [false, true] {
        // Without this line, a first field that looks like it would not read back.
        check(|bytes| csv_again(bytes, header), data, b"sep=,\n");
    }
}

fn check(again: impl Fn(&[u8]) -> Result<Vec<u8>, ScriptError>, data: &[u8], start: &[u8]) {
    match again(data) {
        // What was accepted and written must read back the same.
        Ok(written) => assert_eq!(again(&[start, &written].concat()).as_ref(), Ok(&written)),
        Err(error) => {
            assert!(matches!(error.code, Code::Invalid | Code::TooLarge), "{error}");
            // An error without a line would come from writing what was accepted.
            assert!(error.message.starts_with("document: line "), "{error}");
            assert_no_secret(&error, &error.to_string());
        }
    }
}
