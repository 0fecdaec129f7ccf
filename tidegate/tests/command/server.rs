//! A scripted mock server with just enough HTTP/1.1 for the CLI.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::{Arc, Mutex};

/// The response to one request.
pub(crate) enum Reply {
    Json(u16, String),
    /// Lines of a stream, after which the connection is dropped.
    Stream(String),
    /// Lines of a stream that ends cleanly.
    Lines(String),
    /// A redirect to this URL.
    Redirect(String),
    /// The connection is closed without an answer.
    Nothing,
}

/// `METHOD PATH` and the bearer token of every request so far.
#[derive(Clone, Default)]
pub(crate) struct RequestLog(Arc<Mutex<Vec<(String, String)>>>);

impl RequestLog {
    pub(crate) fn all(&self) -> Vec<String> {
        self.0.lock().expect("no test panicked").iter().map(|(request, _)| request.clone()).collect()
    }

    /// A request without a token has an empty one.
    pub(crate) fn tokens(&self) -> Vec<String> {
        self.0.lock().expect("no test panicked").iter().map(|(_, token)| token.clone()).collect()
    }
}

/// Starts the server and returns its URL for `--server`. `answer` receives the zero-based request number and
/// `METHOD PATH`. The thread ends with the test process.
pub(crate) fn start(answer: impl Fn(usize, &str) -> Reply + Send + 'static) -> (String, RequestLog) {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let address = format!("http://{}", listener.local_addr().expect("an address"));
    let requests = RequestLog::default();
    let log = requests.clone();
    std::thread::spawn(move || {
        for stream in listener.incoming() {
            let Ok(stream) = stream else { return };
            let Some((request, token)) = request(&stream) else { continue };
            let number = log.all().len();
            log.0.lock().expect("no test panicked").push((request.clone(), token));
            reply(stream, answer(number, &request));
        }
    });
    (address, requests)
}

/// Reads one whole request. Each connection serves only one.
fn request(stream: &TcpStream) -> Option<(String, String)> {
    let mut reader = BufReader::new(stream);
    let mut line = String::new();
    reader.read_line(&mut line).ok().filter(|n| *n > 0)?;
    let request = line.rsplit_once(' ')?.0.to_owned();
    let (mut length, mut token) = (0_u64, String::new());
    loop {
        let mut header = String::new();
        reader.read_line(&mut header).ok()?;
        let header = header.trim();
        if header.is_empty() {
            break;
        }
        token.extend(header.strip_prefix("authorization: Bearer "));
        if let Some((name, value)) = header.split_once(':')
            && name.eq_ignore_ascii_case("content-length")
        {
            length = value.trim().parse().ok()?;
        }
    }
    std::io::copy(&mut reader.take(length), &mut std::io::sink()).ok()?;
    Some((request, token))
}

fn reply(mut stream: TcpStream, reply: Reply) {
    let sized = |body: &str| format!("content-length: {}\r\n\r\n{body}", body.len());
    let (status, rest) = match reply {
        Reply::Json(status, body) => (status, format!("content-type: application/json\r\n{}", sized(&body))),
        Reply::Stream(lines) => (200, format!("transfer-encoding: chunked\r\n\r\n{:x}\r\n{lines}\r\n", lines.len())),
        Reply::Lines(lines) => (200, sized(&lines)),
        Reply::Redirect(url) => (307, format!("location: {url}/\r\n{}", sized(""))),
        Reply::Nothing => return,
    };
    // The client may be gone. The test then fails on its own assertions.
    let _ = stream.write_all(format!("HTTP/1.1 {status} X\r\nconnection: close\r\n{rest}").as_bytes());
}

/// A successful response with `value` as its body.
pub(crate) fn json<T: serde::Serialize>(value: &T) -> Reply {
    Reply::Json(200, serde_json::to_string(value).expect("JSON"))
}
