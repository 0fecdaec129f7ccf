//! The sample backend, which answers every HTTP/1 request with the name of its region.

use crate::args::dev::SampleBackend;
use crate::failure::Failure;
use std::time::Duration;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};

const CONNECTION_TIMEOUT: Duration = Duration::from_secs(30);
const HEAD_MAX_BYTES: u64 = 1 << 20;
const ACCEPT_BACKOFF: Duration = Duration::from_millis(50);
/// The start of each answer, which the region's name follows.
pub(crate) const GREETING: &str = "Hello from ";
/// The demo numbers its requests in this header. The backend logs each number, so that the demo can tell where a request
/// went without asking Tidegate.
pub(crate) const NUMBER_HEADER: &str = "x-demo-request";

pub(crate) async fn serve(SampleBackend { region, listen }: &SampleBackend) -> Result<u8, Failure> {
    let unusable = |error| Failure::new(format!("cannot listen on {listen}: {error}"), "choose another address");
    let listener = TcpListener::bind(listen).await.map_err(unusable)?;
    eprintln!("{region} listens on {listen}");
    loop {
        match listener.accept().await {
            Ok((stream, _)) => {
                tokio::spawn(tokio::time::timeout(CONNECTION_TIMEOUT, answer(stream, format!("{GREETING}{region}\n"))));
            }
            // File descriptors have run out, until some connections end.
            Err(_) => tokio::time::sleep(ACCEPT_BACKOFF).await,
        }
    }
}

/// The values of [`NUMBER_HEADER`] in a request's head, or in a backend's log.
pub(crate) fn request_numbers(text: &str) -> impl Iterator<Item = usize> {
    let headers = text.lines().filter_map(|line| line.split_once(':'));
    let numbers = headers.filter(|(name, _)| name.eq_ignore_ascii_case(NUMBER_HEADER));
    numbers.filter_map(|(_, value)| value.trim().parse().ok())
}

async fn answer(mut stream: TcpStream, body: String) -> std::io::Result<()> {
    let (reader, mut writer) = stream.split();
    let mut reader = BufReader::new(reader).take(HEAD_MAX_BYTES);
    let mut request = Vec::new();
    while !request.ends_with(b"\n\r\n") && !request.ends_with(b"\n\n") {
        if reader.read_until(b'\n', &mut request).await? == 0 {
            return Ok(());
        }
    }
    for number in request_numbers(&String::from_utf8_lossy(&request)) {
        eprintln!("{NUMBER_HEADER}: {number}");
    }
    let head = format!("HTTP/1.1 200 OK\r\nContent-Type: text/plain\r\nContent-Length: {}", body.len());
    let body = if request.starts_with(b"HEAD ") { "" } else { &body };
    writer.write_all(format!("{head}\r\nConnection: close\r\n\r\n{body}").as_bytes()).await?;
    writer.shutdown().await?;
    // Closing with an unread request body would reset the connection and lose the response.
    tokio::io::copy(&mut reader.into_inner(), &mut tokio::io::sink()).await.map(drop)
}
