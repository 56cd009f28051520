//! Reads texts from the XML of AWS's responses.
//!
//! Only character references and XML's five predefined entities are resolved. Entities that a
//! document defines are never expanded. An error page need not be well-formed, so names of end
//! tags are not checked.

use quick_xml::Reader;
use quick_xml::escape::unescape;
use quick_xml::events::Event;

/// The texts of all complete elements with this name, in order.
pub(super) fn all(xml: &str, name: &str) -> Vec<String> {
    let mut reader = Reader::from_str(xml);
    let config = reader.config_mut();
    config.check_end_names = false;
    config.allow_unmatched_ends = true;
    config.allow_dangling_amp = true;
    let mut texts = Vec::new();
    let mut current: Option<String> = None;
    loop {
        match (reader.read_event(), &mut current) {
            (Ok(Event::Eof) | Err(_), _) => return texts,
            (Ok(Event::Start(tag)), _) if tag.local_name().as_ref() == name => {
                current = Some(String::new());
            }
            (Ok(Event::End(tag)), Some(text)) if tag.local_name().as_ref() == name => {
                texts.push(text.trim().to_owned());
                current = None;
            }
            (Ok(Event::Text(part)), Some(text)) => text.push_str(&part),
            (Ok(Event::CData(part)), Some(text)) => text.push_str(&part),
            (Ok(Event::GeneralRef(entity)), Some(text)) => {
                let reference = format!("&{};", &*entity);
                text.push_str(unescape(&reference).as_deref().unwrap_or(&reference));
            }
            _ => {}
        }
    }
}

/// The text of the first element with this name.
pub(crate) fn first(xml: &str, name: &str) -> Option<String> {
    all(xml, name).into_iter().next()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn texts_are_found_and_unescaped() {
        let xml = "<R xmlns=\"x\"><Names>\n<member> a&amp;lt;b </member>\n<member/><member>&quot;c&quot;</member></Names></R>";
        assert_eq!(all(xml, "member"), ["a&lt;b", "\"c\""]);
        assert_eq!(first(xml, "Name"), None);
    }

    #[test]
    fn markup_is_parsed_and_defined_entities_are_not_expanded() {
        for (xml, expected) in [
            ("<K>&#x26;lt;&#233;&#x1F511;</K>", "&lt;é\u{1f511}"),
            ("<K>a<![CDATA[</K>&amp;]]>b</K>", "a</K>&amp;b"),
            ("<!-- <K>no</K> --><s:K id='>'>a</s:K>", "a"),
            ("<!DOCTYPE K [<!ENTITY e 'x'>]><K>&e;</K>", "&e;"),
            ("</p><K>a</K>", "a"),
            ("<p><br></p><K>a & b</K><K>cut", "a & b"),
        ] {
            assert_eq!(all(xml, "K"), [expected], "{xml}");
        }
    }
}
