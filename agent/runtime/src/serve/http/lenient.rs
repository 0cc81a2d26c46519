//! URLs as people type them: `curl 'http://…/v1/agent/services?filter=Service=="web"'` sends the quotes unescaped,
//! which RFC 3986 forbids and Consul accepts. hyper refuses such a request before any handler sees it, so the
//! characters are escaped on their way to hyper.

use std::future::poll_fn;
use std::io;
use std::mem::MaybeUninit;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// Maximum length of a request line that is escaped; longer ones stay as they are.
const LINE_MAX: usize = 8 << 10;

/// An HTTP/1 connection that percent-encodes `"`, `<` and `>` in request lines as they are read.
#[derive(Debug)]
pub(crate) struct LenientUrls<S> {
    stream: S,
    /// Whether the next bytes are the first line of a request. Anywhere else the length must not change.
    at_request_line: bool,
    /// Escaped bytes that were not read yet.
    pending: Vec<u8>,
}

impl<S> LenientUrls<S> {
    pub(crate) fn new(stream: S) -> Self {
        Self { stream, at_request_line: true, pending: Vec::new() }
    }

    fn drain_into(&mut self, buffer: &mut ReadBuf<'_>) {
        let length = self.pending.len().min(buffer.remaining());
        buffer.put_slice(&self.pending[..length]);
        self.pending.drain(..length);
        if self.pending.is_empty() {
            self.pending = Vec::new();
        }
    }
}

/// The same bytes with their first line escaped; `None` when there is nothing to escape.
pub fn escaped(bytes: &[u8]) -> Option<Vec<u8>> {
    let end = bytes.iter().position(|&byte| byte == b'\n')?;
    let (line, rest) = bytes.split_at(end);
    let needs_escape = |byte: &u8| matches!(byte, b'"' | b'<' | b'>');
    if !line.trim_ascii_end().ends_with(b" HTTP/1.1") || !line.iter().any(needs_escape) {
        return None;
    }

    let mut all = Vec::with_capacity(bytes.len() + 64);
    for byte in line {
        match byte {
            b'"' => all.extend(b"%22"),
            b'<' => all.extend(b"%3C"),
            b'>' => all.extend(b"%3E"),
            _ => all.push(*byte),
        }
    }
    all.extend(rest);
    Some(all)
}

impl<S: AsyncRead + Unpin> LenientUrls<S> {
    /// Waits until the first bytes show whether they are `prefix`. Later reads still return them.
    pub(crate) async fn starts_with(&mut self, prefix: &[u8]) -> io::Result<bool> {
        while self.pending.len() < prefix.len() && prefix.starts_with(&self.pending) {
            if poll_fn(|cx| self.poll_request_line(cx)).await? == 0 {
                break;
            }
        }
        Ok(self.pending.starts_with(prefix))
    }

    /// Adds the next bytes to `pending`, and returns how many were read.
    fn poll_request_line(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<usize>> {
        // The reader's buffer may be shorter than a line.
        let mut scratch = [MaybeUninit::uninit(); LINE_MAX];
        let mut read = ReadBuf::uninit(&mut scratch);
        ready!(Pin::new(&mut self.stream).poll_read(cx, &mut read))?;
        self.at_request_line = false;
        self.pending.extend_from_slice(escaped(read.filled()).as_deref().unwrap_or_else(|| read.filled()));
        Poll::Ready(Ok(read.filled().len()))
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for LenientUrls<S> {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        if self.pending.is_empty() {
            if !self.at_request_line {
                return Pin::new(&mut self.stream).poll_read(cx, buffer);
            }
            ready!(self.poll_request_line(cx))?;
        }
        self.drain_into(buffer);
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for LenientUrls<S> {
    /// After a 2xx or 404 response, the next bytes begin a request. Other responses may precede the rest of a body, which must
    /// not be escaped.
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.at_request_line |= bytes.starts_with(b"HTTP/1.1 2") || bytes.starts_with(b"HTTP/1.1 404");
        Pin::new(&mut self.stream).poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    #[tokio::test]
    async fn a_prefix_is_recognized_wherever_it_is_split() {
        for (text, expected) in
            [("PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n", true), ("PUT / HTTP/1.1\r\n", false), ("PRI", false)]
        {
            for split in 0..text.len() {
                let (first, second) = text.as_bytes().split_at(split);
                let mut server = LenientUrls::new(tokio::io::AsyncReadExt::chain(first, second));
                assert_eq!(server.starts_with(b"PRI ").await.unwrap(), expected, "{text:?} at {split}");
                let mut read = String::new();
                server.read_to_string(&mut read).await.unwrap();
                assert_eq!(read, text);
            }
        }
    }

    #[tokio::test]
    async fn only_first_lines_are_escaped() {
        let (mut client, server) = tokio::io::duplex(1024);
        let mut server = LenientUrls::new(server);
        let typed = b"GET /a?filter=A==\"b\" HTTP/1.1\r\nX: \"\r\n\r\n";
        let read = b"GET /a?filter=A==%22b%22 HTTP/1.1\r\nX: \"\r\n\r\n";
        for (answer, expected) in [("HTTP/1.1 200 OK", &read[..]), ("HTTP/1.1 400 Bad Request", read), ("", typed)] {
            client.write_all(typed).await.unwrap();
            // Read in pieces, because the escaped text is longer than the original.
            let mut got = vec![0; expected.len()];
            let (begin, end) = got.split_at_mut(7);
            server.read_exact(begin).await.unwrap();
            server.read_exact(end).await.unwrap();
            assert_eq!(got, expected, "{}", String::from_utf8_lossy(&got));
            server.write_all(answer.as_bytes()).await.unwrap();
        }
    }
}
