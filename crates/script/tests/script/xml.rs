//! `native.xml`.

use sendoff_script::Code;

use crate::script::documents::{assert_gives, assert_refuses, fixture, returns};

#[tokio::test(flavor = "multi_thread")]
async fn elements_are_plain_tables() {
    assert_gives(&[(
        r#"xml.decode('<p:a xmlns:p="u" p:x="1" y="&lt;\n&#10;">\r\n  <b>007</b>\r\n</p:a>')"#,
        r#"{"attributes":{"xmlns:p":"u","y":"< \n","{u}x":"1"},"children":[{"attributes":{},"children":{},"line":3,"name":"b","text":"007"}],"line":1,"name":"a","namespace":"u","prefix":"p"}"#,
    )])
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn one_text_reads_alike_however_it_was_saved() {
    let cases = [
        r"xml.decode('<a>é&amp;</a>').text",
        r"xml.decode('<a>&#233;<!-- c --><?p i?>&#x26;</a>').text",
        r"xml.decode('<a><![CDATA[é&]]></a>').text",
        r#"xml.decode('\n<?xml version="1.0" encoding="ISO-8859-1"?><a>\233&amp;</a>').text"#,
        r#"xml.decode('<?xml version="1.0" encoding="utf-16"?><a>é&amp;</a>').text"#,
        r#"xml.decode('\239\187\191<?xml version="1.0" encoding="latin1"?><a>é&amp;</a>').text"#,
        r#"xml.decode('<?xml version="1.0" encoding="UTF-8"?><a>\233&amp;</a>', { encoding = 'cp1252' }).text"#,
        r"xml.decode('\255\254' .. ('<a>\233&amp;</a>'):gsub('.', '%0\0')).text",
        r#"xml.decode('<!DOCTYPE a SYSTEM "a.dtd" [<!ELEMENT a ANY>]><a>é&amp;</a>\n<!-- c -->').text"#,
    ];
    assert_gives(&cases.map(|luau| (luau, r#""é&""#))).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn paths_match_namespaces_whatever_the_prefix() {
    let fixture = fixture().await;
    for document in [
        "<O xmlns='po' xmlns:x='other'><x:Id>0</x:Id><Id> 7 </Id><Ls><L n='1' x:n='2'>a<i>b</i>c</L></Ls></O>",
        "<q:O xmlns:q='po' xmlns='other' xmlns:y='other'><Id>0</Id><q:Id>7</q:Id><q:Ls><q:L n='1' y:n='2'>abc</q:L></q:Ls></q:O>",
    ] {
        let body = format!(
            "local ns = {{ p = 'po', o = 'other' }}
             native.db.put('order', xml.decode(\"{document}\"))
             local o = native.db.get('order')
             return {{ xml.text(o, 'Id'), xml.text(o, 'p:Id', ns), xml.text(o, '{{po}}Id'),
               xml.text(o, 'Ls/L'), xml.text(o, 'Ls/L/@n'), xml.text(o, '//L/@o:n', ns), xml.text(o, '//@n'),
               #xml.find_all(o, 'Ls/L'), #xml.find_all(o, '*'), xml.find_all(o, 'L'),
               xml.find(o, '//L').name, xml.find(o, '{{}}Id') == nil, xml.text(o, 'No/Id') == nil }}"
        );
        let expected = r#"["0","7","7","abc","1","2","1",1,3,[],"L",true,true]"#;
        assert_eq!(returns(&fixture, &body).await, expected, "{document}");
    }
    let cases = [
        ("xml.find({}, 'a[1]')", "is not a path"),
        ("xml.find({}, '/a')", "is not a path"),
        ("xml.find({}, '@a/b')", "is not a path"),
        ("xml.find({}, 'p:a')", "needs a namespace"),
        ("xml.text(nil, 'a')", "must be a table, got nil"),
    ];
    assert_refuses(Code::Invalid, &cases).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_ill_formed_document_is_refused_with_its_line() {
    let documents = [
        (r"<hush>\r\n<b>\r\n", "line 3: the element that starts on line 2 is never closed"),
        (r"<a>\r<hush b='", "line 2: attribute value not closed"),
        (r"<a>\n<hush>\n</a>", "line 3: the end tag does not match the start tag on line 2"),
        (r"<a/>\n</hush>", "line 2: an end tag has no start tag"),
        (r"<a/>\n<hush/>", "line 2: there is a second root"),
        (r"<a/>\n\nhush", "line 3: there is text outside"),
        (r"", "line 1: there is no root"),
        (r"<a>\nAT&hush</a>", "line 2: an & starts"),
        (r"<a>\n&hush;</a>", "line 2: an & starts"),
        (r"<a>hush\n]]></a>", "line 2: text contains ]]>"),
        (r"<a>\n\1</a>", "line 2: XML does not allow the character U+0001"),
        (r"<a>\n&#1;</a>", "line 2: XML does not allow"),
        (r"<a b='&#1;'/>", "line 1: XML does not allow"),
        (r"<a>\n<1hush/></a>", "line 2: a name"),
        (r"<a>\n<hush:b/></a>", "line 2: a name has a prefix that is not declared"),
        (r"<a><b xmlns:p='u'/>\n<b p:c=''/></a>", "line 2: a name has a prefix"),
        (r"<a xmlns:p=''/>", "empty namespace"),
        (r"<a xmlns:xml='hush'/>", "reserved"),
        (r"<a hush='1' hush='2'/>", "appears twice"),
        (r"<a xmlns:p='u' xmlns:q='u' p:b='' q:b=''/>", "appears twice"),
        (r"<a b=hush/>", "attribute is malformed"),
        (r"<a b='1'c='2'/>", "attribute is malformed"),
        (r"<a b='<'/>", "attribute is malformed"),
        (r"<a><!-- hush -- --></a>", "a comment contains --"),
        (r"<a/>\n<?xml version='1.0'?>", "line 2: an XML declaration or DOCTYPE"),
        (r"<a><!DOCTYPE a></a>", "an XML declaration or DOCTYPE"),
        (r"<?xml version='1.0' encoding='hush'?><a/>", "line 1: the declared encoding is unknown"),
        (r"<a>\nhush\233</a>", "line 2: the text is not valid UTF-8"),
    ];
    let calls = documents.map(|(document, part)| (format!("xml.decode(\"{document}\")"), part));
    assert_refuses(Code::Invalid, &calls.each_ref().map(|(call, part)| (&**call, *part))).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn no_truncated_document_is_accepted() {
    let body = r#"local whole = '<?xml version="1.0"?><!DOCTYPE a [<!ENTITY e "x">]>'
          .. '<a b="c"><!-- d --><e>é&amp;<![CDATA[f]]></e><g/></a>'
        for length = 0, #whole do
          if pcall(xml.decode, whole:sub(1, length)) then return #whole - length end
        end"#;
    assert_eq!(returns(&fixture().await, body).await, "0");
}

#[tokio::test(flavor = "multi_thread")]
async fn elements_are_written_with_their_namespaces() {
    let fixture = fixture().await;
    for (element, expected) in [
        (
            r#"{ name = 'a', attributes = { z = 1.5, b = '"<\n' }, children = { 'x&', false, { name = 'b', text = ']]>\r' }, 2 } }"#,
            r#"<a b="&quot;&lt;&#10;" z="1.5">x&amp;<b>]]&gt;&#13;</b>2</a>"#,
        ),
        (
            "{ name = 'a', namespace = 'u', children = { { name = 'b' }, { name = 'c', namespace = '' } } }",
            r#"<a xmlns="u"><b/><c xmlns=""/></a>"#,
        ),
        (
            "{ name = 's:a', namespace = 'u', children = { { name = 's:b' }, { name = 'c', namespace = 'u' } } }",
            r#"<s:a xmlns:s="u"><s:b/><s:c/></s:a>"#,
        ),
        (
            "{ name = 'a', attributes = { ['xmlns:p'] = 'u', ['p:b'] = 1, ['{v}c'] = 2, ['xml:lang'] = 'de' } }",
            r#"<a xmlns:p="u" xmlns:ns1="v" p:b="1" xml:lang="de" ns1:c="2"/>"#,
        ),
        (
            r#"xml.decode('<a xmlns:p="u" xmlns="v"><p:b p:c="1"><d/></p:b></a>').children[1]"#,
            r#"<p:b xmlns:p="u" p:c="1"><d xmlns="v"/></p:b>"#,
        ),
        (
            r#"xml.decode('<e xmlns:i="http://www.w3.org/2001/XMLSchema-instance" xmlns:o="u" xmlns:s="v"><b i:type="o:T"><c>s:Server</c><d t="o:T"/></b></e>').children[1]"#,
            r#"<b xmlns:o="u" xmlns:xsi="http://www.w3.org/2001/XMLSchema-instance" xsi:type="o:T"><c xmlns:s="v">s:Server</c><d t="o:T"/></b>"#,
        ),
        (
            r#"xml.decode('<a>\n<z/>\n<p><b>1</b> <i>2</i></p><z xml:space="preserve">\n<b/></z></a>')"#,
            "<a><z/><p><b>1</b> <i>2</i></p><z xml:space=\"preserve\">\n<b/></z></a>",
        ),
    ] {
        let body = format!("return xml.encode({element}, {{ declaration = false }})");
        let written: String = serde_json::from_str(&returns(&fixture, &body).await).unwrap();
        assert_eq!(written, expected);
    }
    assert_gives(&[
        (
            "xml.encode(xml.decode('<a><b><c/></b><p>x<i/></p></a>'), { indent = 1, doctype = { system = 'a.dtd' } })",
            r#""<?xml version=\"1.0\" encoding=\"UTF-8\"?>\n<!DOCTYPE a SYSTEM \"a.dtd\">\n<a>\n <b>\n  <c/>\n </b>\n <p>x<i/></p>\n</a>\n""#,
        ),
        (
            r#"xml.encode({ name = 'a', text = 'é€' }, { encoding = 'latin1' }) == '<?xml version="1.0" encoding="ISO-8859-1"?>\n<a>\233&#8364;</a>'"#,
            "true",
        ),
    ])
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn what_would_be_ill_formed_or_lost_is_not_written() {
    let cases = [
        ("xml.encode({ name = 'a', children = { { name = 'hush b' } } })", "in a: a name"),
        ("xml.encode({ name = 'a', attributes = { ['hush>'] = 1 } })", "a name"),
        (
            r"xml.encode({ name = 'a', children = { { name = 'b', text = 'hush\0' } } })",
            "in a/b: XML does not allow",
        ),
        (r"xml.encode({ name = 'a', text = 'hush\255' })", "not UTF-8"),
        ("xml.encode({ name = 'p:a' })", "not declared"),
        ("xml.encode({ name = 'a', prefix = '<', namespace = 'u' })", "a name"),
        (
            "xml.encode({ name = 'a', namespace = 'u', attributes = { xmlns = 'v' } })",
            "contradicts",
        ),
        (
            "xml.encode({ name = 'a', attributes = { ['xmlns:p'] = 'u', ['p:b'] = 1, ['{u}b'] = 2 } })",
            "twice",
        ),
        ("xml.encode({ name = 'é' }, { encoding = 'ascii' })", "US-ASCII has no character"),
        (
            "xml.encode({ name = 'a' }, { encoding = 'latin1', declaration = false })",
            "needs its declaration",
        ),
        (r#"xml.encode({ name = 'a' }, { doctype = { system = '">' } })"#, "the doctype"),
        ("xml.encode({ text = 'hush' })", "has no name"),
        ("xml.encode({ name = 'a', attrs = {} })", "an element's fields are"),
        ("xml.encode({ name = 'a', children = { 'x', nil, 'y' } })", "without holes"),
        ("xml.encode({ name = 'a', children = { name = 'b' } })", "must be an array"),
    ];
    assert_refuses(Code::Invalid, &cases).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn random_trees_survive_a_round_trip() {
    let body = r#"math.randomseed(36)
        local function pick(list) return list[math.random(#list)] end
        local parts = { 'a', ' ', '<', '>', '&', '"', "'", ']]>', '\r', '\n', '\t', 'é', '€', '🦀', '&amp;' }
        local function text() return pick(parts) .. pick(parts) .. pick(parts) end
        local function element(depth)
          local e = { name = pick({ 'a', 'b-1' }), namespace = pick({ '', 'u', 'v&' }), children = {} }
          if e.namespace ~= '' then e.prefix = pick({ '', 'p', 'ns1' }) end
          e.attributes = { [pick({ 'x', '{u}x', '{w}x', 'xml:lang' })] = text() }
          for _ = 1, math.random(0, depth) do
            table.insert(e.children, element(depth - 1))
            if math.random(3) == 1 then table.insert(e.children, text() .. '.') end
          end
          if #e.children == 0 then e.text = text() end
          return e
        end
        local function meaning(e)
          if type(e) == 'string' then return e end
          local attributes, children = {}, {}
          for key, value in e.attributes do
            if not key:find('^xmlns') then attributes[key] = value end
          end
          for position, child in e.children do children[position] = meaning(child) end
          return native.json.encode({ e.name, e.namespace or '', e.text or false, attributes, children })
        end
        for round = 1, 100 do
          local tree = element(3)
          local encoding = pick({ 'utf-8', 'utf-16le', 'utf-16be', 'latin1', 'windows-1252', 'ascii' })
          local back = xml.decode(xml.encode(tree, { encoding = encoding, indent = if round % 2 == 0 then 2 else nil }))
          if meaning(back) ~= meaning(tree) then return { round, tree, back } end
        end
        return true"#;
    assert_eq!(returns(&fixture().await, body).await, "true");
}

#[tokio::test(flavor = "multi_thread")]
async fn text_that_is_already_utf8_is_not_converted_again_and_a_choice_is_logged_once() {
    let fixture = fixture().await;
    for (declared, content, option, expected, warnings) in [
        ("latin1", "Köln", "nil", "Köln", 1),
        ("latin1", "Győr", "nil", "Győr", 1),
        ("latin1", "Киев", "nil", "Киев", 1),
        ("windows-1251", "я", "nil", "я", 1),
        ("shift_jis", "東京", "nil", "東京", 1),
        ("utf-16", "Köln", "nil", "Köln", 0),
        ("latin1", r"K\246ln", "nil", "Köln", 0),
        ("latin1", "Köln", "'utf-8'", "Köln", 0),
        // These are valid UTF-8 by accident.
        ("latin1", r"CAF\201\174", "nil", "CAFÉ®", 1),
        ("gbk", r"\195\169", "nil", "茅", 1),
        ("latin1", r"\195\182", "'latin1'", "Ã¶", 0),
    ] {
        let document = format!("<?xml version='1.0' encoding='{declared}'?><a>{content}</a>");
        let call = format!("native.xml.decode(\"{document}\", {{ encoding = {option} }})");
        let ran = fixture.run(&format!("{call} return {call}.text")).await.unwrap();
        assert_eq!((ran.returned.unwrap(), ran.logs.len()), (format!("{expected:?}"), warnings));
    }
    let again = "xml.decode(xml.encode({ name = 'a', text = 'Ã¶' }, { encoding = 'latin1' })).text";
    assert_eq!(returns(&fixture, &format!("return {again}")).await, "\"Ã¶\"");
}
