//! HTTP/1 as Go's `net/http` writes and parses it.
//!
//! hyper cannot be configured to match: it rejects padded status lines, other versions than 1.0 and 1.1,
//! `Transfer-Encoding` in HTTP/1.0, and a response that arrives before the request.

#[cfg(test)]
mod tests;

use bytes::Bytes;
use http::{HeaderMap, HeaderName, HeaderValue, Method, StatusCode, header};
use percent_encoding::{CONTROLS, utf8_percent_encode};
use tokio::io::{AsyncBufReadExt as _, AsyncRead, AsyncReadExt as _, BufReader};

use crate::error::Error;
use crate::sender::MAX_HEADER_BYTES;

/// Go's limit on a chunk's size line and on the trailers, in bytes.
const MAX_CHUNK_LINE: u64 = 4096;
const READ_BUFFER: usize = 32 << 10;

type Source = Box<dyn AsyncRead + Send + Unpin>;
type Reader = BufReader<Source>;

/// The unread part of a response.
pub(crate) struct Body {
    reader: Reader,
    framing: Framing,
}

#[derive(Clone, Copy)]
enum Framing {
    /// This many bytes remain.
    Length(u64),
    UntilClose,
    BeforeChunk,
    /// This many bytes of a chunk remain, and its line end.
    InChunk(u64),
}

/// The request line and the headers, with names in canonical case for servers that depend on it.
pub(crate) fn request_head(
    method: &Method,
    host: &str,
    target: &str,
    headers: &HeaderMap,
    body_length: usize,
) -> Vec<u8> {
    let is_valid =
        host.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"!$%&'()*+,-.:;=[]_~".contains(&byte));
    let host = if is_valid { host } else { "" };
    let target = utf8_percent_encode(target, CONTROLS);
    let mut head = format!("{method} {target} HTTP/1.1\r\nHost: {host}\r\n").into_bytes();
    let mut fields: Vec<(&str, &[u8])> =
        headers.iter().map(|(name, value)| (name.as_str(), value.as_bytes().trim_ascii())).collect();
    let length = body_length.to_string();
    if body_length > 0 || [Method::POST, Method::PUT, Method::PATCH].contains(method) {
        fields.push(("content-length", length.as_bytes()));
    }
    fields.sort_by_key(|&(name, _)| (name != "user-agent", name));
    let is_closing =
        fields.iter().any(|&(name, value)| name == "connection" && value.eq_ignore_ascii_case(b"close"));
    if !is_closing && !headers.contains_key(header::UPGRADE) {
        fields.push(("connection", b"close".as_slice()));
    }
    for (name, value) in fields {
        let mut previous = b'-';
        for byte in name.bytes() {
            head.push(if previous == b'-' { byte.to_ascii_uppercase() } else { byte });
            previous = byte;
        }
        head.extend_from_slice(b": ");
        head.extend_from_slice(value);
        head.extend_from_slice(b"\r\n");
    }
    head.extend_from_slice(b"\r\n");
    head
}

/// Reads up to the body of the final response.
pub(crate) async fn read_response(
    source: Source,
    is_head: bool,
) -> Result<(StatusCode, HeaderMap, Body), Error> {
    let mut reader = BufReader::with_capacity(READ_BUFFER, source);
    if reader.fill_buf().await?.is_empty() {
        return Err(Error::NoResponse);
    }
    let mut budget = u64::from(MAX_HEADER_BYTES);
    loop {
        let line = read_line(&mut reader, &mut budget).await?;
        let (status, has_chunking) = parse_status_line(without_line_end(&line))?;
        let mut headers = read_headers(&mut reader, &mut budget).await?;
        let mut framing = take_framing(&mut headers, has_chunking)?;
        if status.is_informational() && status != StatusCode::SWITCHING_PROTOCOLS {
            continue;
        }
        if is_head || matches!(status.as_u16(), 101 | 204 | 304) {
            framing = Framing::Length(0);
        }
        return Ok((status, headers, Body { reader, framing }));
    }
}

impl Body {
    /// The next bytes; `None` at the end.
    pub(crate) async fn read(&mut self) -> Result<Option<Bytes>, Error> {
        loop {
            match self.framing {
                Framing::Length(0) => return Ok(None),
                Framing::UntilClose => return self.read_at_most(u64::MAX).await,
                Framing::BeforeChunk => self.framing = self.begin_chunk().await?,
                Framing::InChunk(0) => {
                    let mut end = [0; 2];
                    self.reader.read_exact(&mut end).await?;
                    if end != *b"\r\n" {
                        return Err(Error::malformed("chunk end", &end));
                    }
                    self.framing = Framing::BeforeChunk;
                }
                Framing::Length(left) | Framing::InChunk(left) => {
                    let data = self.read_at_most(left).await?.ok_or(Error::Truncated)?;
                    if let Framing::Length(left) | Framing::InChunk(left) = &mut self.framing {
                        *left -= data.len() as u64;
                    }
                    return Ok(Some(data));
                }
            }
        }
    }

    async fn read_at_most(&mut self, limit: u64) -> Result<Option<Bytes>, Error> {
        let available = self.reader.fill_buf().await?;
        let length = available.len().min(usize::try_from(limit).unwrap_or(usize::MAX));
        let data = Bytes::copy_from_slice(&available[..length]);
        self.reader.consume(length);
        Ok((length > 0).then_some(data))
    }

    async fn begin_chunk(&mut self) -> Result<Framing, Error> {
        let mut budget = MAX_CHUNK_LINE;
        let line = read_line(&mut self.reader, &mut budget).await?;
        let digits = line
            .strip_suffix(b"\r\n")
            .and_then(|line| line.trim_ascii_end().split(|byte| *byte == b';').next());
        match digits.and_then(|digits| parse_number(digits, 16)) {
            None => Err(Error::malformed("chunk size", &line)),
            Some(0) => {
                budget = MAX_CHUNK_LINE;
                read_headers(&mut self.reader, &mut budget).await?;
                Ok(Framing::Length(0))
            }
            Some(size) => Ok(Framing::InChunk(size)),
        }
    }
}

/// One line with its end, whose length is taken from `budget`.
async fn read_line(reader: &mut Reader, budget: &mut u64) -> Result<Vec<u8>, Error> {
    let mut line = Vec::new();
    reader.take(*budget).read_until(b'\n', &mut line).await?;
    *budget -= line.len() as u64;
    if line.ends_with(b"\n") {
        Ok(line)
    } else if *budget == 0 {
        Err(Error::HeadersTooLarge)
    } else {
        Err(Error::Truncated)
    }
}

fn without_line_end(line: &[u8]) -> &[u8] {
    line.strip_suffix(b"\r\n").or_else(|| line.strip_suffix(b"\n")).unwrap_or(line)
}

/// The status, and whether the version has chunked encoding.
fn parse_status_line(line: &[u8]) -> Result<(StatusCode, bool), Error> {
    let [b'H', b'T', b'T', b'P', b'/', major @ b'0'..=b'9', b'.', minor @ b'0'..=b'9', b' ', rest @ ..] =
        line
    else {
        return Err(Error::malformed("response", line));
    };
    let code = rest.split(|byte| *byte == b' ').find(|word| !word.is_empty()).unwrap_or_default();
    let status = StatusCode::from_bytes(code).map_err(|_| Error::malformed("status code", code))?;
    Ok((status, (*major, *minor) >= (b'1', b'1')))
}

async fn read_headers(reader: &mut Reader, budget: &mut u64) -> Result<HeaderMap, Error> {
    let mut headers = HeaderMap::new();
    // A field is complete only when the next line turns out not to continue it.
    let mut field: Vec<u8> = Vec::new();
    loop {
        let line = read_line(reader, budget).await?;
        let line = without_line_end(&line);
        if matches!(line.first(), Some(b' ' | b'\t')) {
            if !field.contains(&b':') {
                return Err(Error::malformed("header line", line));
            }
            field.push(b' ');
            field.extend_from_slice(line.trim_ascii());
            continue;
        }
        if !field.is_empty() {
            append_field(&mut headers, &field)?;
        }
        if line.is_empty() {
            return Ok(headers);
        }
        field = line.to_vec();
    }
}

fn append_field(headers: &mut HeaderMap, field: &[u8]) -> Result<(), Error> {
    let malformed = || Error::malformed("header line", field);
    let colon = field.iter().position(|byte| *byte == b':').ok_or_else(malformed)?;
    let (name, value) = (&field[..colon], &field[colon + 1..]);
    let value = HeaderValue::from_bytes(value.trim_ascii()).map_err(|_| malformed())?;
    // A name with a space is tolerated, but has no meaning: `Content-Length : 1` is not a length.
    let token: Vec<u8> = name.iter().copied().filter(|byte| *byte != b' ').collect();
    let token = HeaderName::from_bytes(&token).map_err(|_| malformed())?;
    if !name.contains(&b' ') {
        headers.try_append(token, value).map_err(|_| Error::HeadersTooLarge)?;
    }
    Ok(())
}

/// Determines how the body ends, and leaves at most the one `Content-Length` that is true of it.
fn take_framing(headers: &mut HeaderMap, has_chunking: bool) -> Result<Framing, Error> {
    let mut take = |name: HeaderName| {
        let values: Vec<HeaderValue> = headers.get_all(&name).iter().cloned().collect();
        headers.remove(name);
        values
    };
    let (encodings, mut lengths) = (take(header::TRANSFER_ENCODING), take(header::CONTENT_LENGTH));
    lengths.dedup();
    let length = match lengths.as_slice() {
        [] => None,
        [first, others @ ..] => {
            let length = parse_number(first.as_bytes(), 10).filter(|_| others.is_empty());
            Some(length.ok_or_else(|| Error::malformed("Content-Length", first.as_bytes()))?)
        }
    };
    if has_chunking && let [first, others @ ..] = encodings.as_slice() {
        if !others.is_empty() || !first.as_bytes().eq_ignore_ascii_case(b"chunked") {
            return Err(Error::malformed("Transfer-Encoding", first.as_bytes()));
        }
        return Ok(Framing::BeforeChunk);
    }
    let Some(length) = length else { return Ok(Framing::UntilClose) };
    headers
        .try_insert(header::CONTENT_LENGTH, HeaderValue::from(length))
        .map_err(|_| Error::HeadersTooLarge)?;
    Ok(Framing::Length(length))
}

fn parse_number(digits: &[u8], radix: u32) -> Option<u64> {
    let digits = str::from_utf8(digits).ok().filter(|digits| !digits.starts_with('+'))?;
    u64::from_str_radix(digits, radix).ok()
}
