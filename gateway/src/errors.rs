//! Pure: completes the XML of S3 errors. SDKs show the `Message` to users, and that of s3s does not say what to do.

use quick_xml::events::Event;
use s3s::xml::Serializer;
use s3s::{S3Error, S3ErrorCode};

/// The message of an error, with ours in place of the one that s3s gives to its code.
pub(crate) fn message_of(error: &S3Error) -> &str {
    let code = error.code();
    let own = default_message(code.as_str());
    let is_replaced = own != code.as_str() && error.message() == S3Error::new(code.clone()).message();
    error.message().filter(|_| !is_replaced).unwrap_or(own)
}

/// The message of an error that has only its code.
fn default_message(code: &str) -> &str {
    match code {
        "AccessDenied" => "access denied",
        "BucketNotEmpty" => "the bucket is not empty: delete its objects first",
        "EntityTooSmall" => "each part but the last one must have at least 5 MiB",
        "IncompleteBody" => "the body does not have the announced length",
        "InternalError" => "the gateway has failed: try again",
        "InvalidAccessKeyId" => "no account has this access key",
        "InvalidArgument" => "a header or parameter has an invalid value",
        "InvalidBucketName" => "a bucket name has 3 to 63 small letters, digits, dots and hyphens",
        "InvalidPart" => "a listed part was not uploaded, or has another ETag",
        "InvalidPartOrder" => "list the parts in ascending order",
        "InvalidPolicyDocument" => "the policy of the form is invalid",
        "InvalidRange" => "the range is outside of the object",
        "InvalidURI" => "the URL cannot be decoded",
        "KeyTooLongError" => "a key has at most 1024 bytes",
        "MalformedPOSTRequest" => "the body is not valid multipart/form-data",
        "MalformedXML" => "the XML is malformed, or does not match the schema of this operation",
        "MaxMessageLengthExceeded" => "the body is too long",
        "MetadataTooLarge" => "the metadata of the object is too large",
        "MethodNotAllowed" => "this resource does not allow the method",
        "MissingContentLength" => "the request needs the header Content-Length",
        "MissingRequestBodyError" => "the request needs a body",
        "NoSuchBucket" => "the bucket does not exist",
        "NoSuchCORSConfiguration" => "the bucket has no CORS rules",
        "NoSuchKey" => "the key does not exist",
        "NoSuchUpload" => "the multipart upload does not exist: it may have been completed or aborted",
        "NotImplemented" => "this gateway does not support the request",
        "PreconditionFailed" => "a condition of the request does not hold",
        "SignatureDoesNotMatch" => {
            "the signature is wrong: check the secret key, and that no proxy changes the request"
        }
        other => other,
    }
}

/// Whether `xml` is what s3s makes of the code alone.
fn is_bare(code: &str, xml: &[u8]) -> bool {
    let response = S3ErrorCode::from_bytes(code.as_bytes()).and_then(|code| S3Error::new(code).to_http_response().ok());
    response.and_then(|response| response.body().bytes()).is_some_and(|bare| bare == xml)
}

/// The parts of an error document. The positions are offsets in its bytes.
struct Outline<'a> {
    code: &'a str,
    /// Behind the end tag of `Code`.
    code_end: usize,
    /// In front of the end tag of `Error`.
    content_end: usize,
}

/// None: the text is no whole `Error` with a `Code`.
fn outline(xml: &str) -> Option<Outline<'_>> {
    let mut reader = quick_xml::Reader::from_str(xml);
    loop {
        match reader.read_event().ok()? {
            Event::Decl(_) | Event::Text(_) => {}
            Event::Start(tag) if tag.name().into_inner() == "Error" => break,
            _ => return None,
        }
    }
    let mut code = None;
    loop {
        let position = reader.buffer_position() as usize;
        match reader.read_event().ok()? {
            Event::Start(tag) => {
                let inside = reader.read_to_end(tag.name()).ok()?;
                if tag.name().into_inner() == "Code" {
                    let text = xml.get(inside.start as usize..inside.end as usize)?;
                    code = Some((text, reader.buffer_position() as usize));
                }
            }
            Event::End(_) => return code.map(|(code, code_end)| Outline { code, code_end, content_end: position }),
            Event::Eof => return None,
            _ => {}
        }
    }
}

/// Adds the missing elements to an error that s3s has serialised. Returns None for any other body.
pub(crate) fn completed(xml: &[u8], resource: &str, request_id: &str) -> Option<Vec<u8>> {
    let Outline { code, code_end, content_end } = outline(std::str::from_utf8(xml).ok()?)?;
    let needs_message = code_end == content_end || (default_message(code) != code && is_bare(code, xml));
    let mut whole = xml.get(..if needs_message { code_end } else { content_end })?.to_vec();
    let mut writer = Serializer::new(&mut whole);
    if needs_message {
        writer.content("Message", default_message(code)).ok()?;
    }
    writer.content("Resource", resource).ok()?;
    writer.content("RequestId", request_id).ok()?;
    whole.extend_from_slice(b"</Error>");
    Some(whole)
}

#[cfg(test)]
mod tests {
    use super::*;
    use s3s::s3_error;

    fn completed_text(xml: &[u8]) -> Option<String> {
        completed(xml, "/a&b", "7").map(|xml| String::from_utf8(xml).expect("text"))
    }

    #[test]
    fn an_error_gets_the_elements_that_it_lacks() {
        let added = "<Resource>/a&amp;b</Resource><RequestId>7</RequestId></Error>";
        let of = |error: S3Error| completed_text(&error.to_http_response().ok()?.body().bytes()?);
        let bare = of(s3_error!(NoSuchKey)).expect("an error");
        assert!(bare.ends_with(&format!("<Code>NoSuchKey</Code><Message>the key does not exist</Message>{added}")));
        let told = of(s3_error!(NoSuchKey, "<Code>")).expect("an error");
        assert!(told.ends_with(&format!("<Code>NoSuchKey</Code><Message>&lt;Code&gt;</Message>{added}")), "{told}");
        let code_only = completed_text(b"<Error><Code>Odd</Code></Error>");
        assert_eq!(code_only, Some(format!("<Error><Code>Odd</Code><Message>Odd</Message>{added}")));
    }

    #[test]
    fn other_bodies_stay_as_they_are() {
        let others = [
            "",
            "denied",
            "<Error></Error>",
            "<Error><Code>A</Code>",
            "<Result><Error><Code>A</Code></Error></Result>",
        ];
        assert_eq!(others.map(|body| completed_text(body.as_bytes())), [const { None }; 5]);
    }

    #[test]
    fn only_the_message_that_s3s_gives_to_a_code_is_replaced() {
        assert_eq!(message_of(&s3_error!(NoSuchKey)), "the key does not exist");
        assert_eq!(message_of(&s3_error!(NoSuchKey, "it is a directory")), "it is a directory");
    }
}
