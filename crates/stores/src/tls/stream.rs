//! The TLS handshake, the encrypted stream, and what their errors mean.

use std::io;
use std::net::IpAddr;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use openssl::error::ErrorStack;
use openssl::ssl::{self, Ssl};
use openssl::x509::X509VerifyResult;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio_openssl::SslStream;

use super::settings::reason;
use super::{Dialect, Names, Rejected, Settings};

/// `SSL_R_UNEXPECTED_EOF_WHILE_READING`.
const UNEXPECTED_EOF: i32 = 294;

/// OpenSSL's reason codes for the alerts with which a server refuses a client's certificate.
const CERTIFICATE_ALERTS: [i32; 8] = [1042, 1043, 1044, 1045, 1046, 1048, 1051, 1116];

pub(crate) struct Stream<S> {
    pub(crate) inner: SslStream<S>,
    dialect: &'static Dialect,
}

impl<S: AsyncRead + AsyncWrite + Unpin> Stream<S> {
    pub(crate) async fn connect(settings: &Settings, host: &str, socket: S) -> io::Result<Self> {
        let (dialect, owned) = (settings.dialect, settings.clone());
        // OpenSSL takes tens of milliseconds to read a bundle of roots.
        let context = tokio::task::spawn_blocking(move || owned.context()).await??;
        let mut session = Ssl::new(&context)?;
        if settings.sni && host.parse::<IpAddr>().is_err() && !host.contains('\0') {
            session.set_hostname(host)?;
        }
        let mut inner = SslStream::new(session, socket)?;
        if let Err(error) = Pin::new(&mut inner).connect().await {
            let verified = inner.ssl().verify_result();
            if settings.verifies() && verified != X509VerifyResult::OK {
                return Err(untrusted(dialect, verified.error_string()));
            }
            return Err(match error.ssl_error() {
                Some(errors) if !has_code(errors, &[UNEXPECTED_EOF]) => refused(dialect, errors),
                _ => error.into_io_error().unwrap_or_else(|_| io::ErrorKind::UnexpectedEof.into()),
            });
        }
        let names = inner.ssl().peer_certificate().map(|leaf| Names::of(&leaf));
        if settings.check_host && !names.is_some_and(|names| (dialect.has_host)(&names, host)) {
            return Err(Rejected::error(
                format!("the server's certificate is not for {host}"),
                format!(
                    "use the host name in the certificate; with a private CA in {}, the mode \
                     verify-ca skips this check",
                    dialect.roots
                ),
            ));
        }
        Ok(Self { inner, dialect })
    }

    fn poll<T>(
        &mut self,
        call: impl FnOnce(Pin<&mut SslStream<S>>) -> Poll<io::Result<T>>,
    ) -> Poll<io::Result<T>> {
        // OpenSSL would blame this call for an error that another library left on the thread.
        drop(ErrorStack::get());
        call(Pin::new(&mut self.inner)).map_err(|error| {
            let inner = error.get_ref().and_then(|inner| inner.downcast_ref::<ssl::Error>());
            match inner.and_then(ssl::Error::ssl_error) {
                // In TLS 1.3 the server checks our certificate after the handshake.
                Some(errors) if has_code(errors, &CERTIFICATE_ALERTS) => {
                    refused(self.dialect, errors)
                }
                Some(errors) => io::Error::other(reason(errors)),
                None => error,
            }
        })
    }
}

fn has_code(errors: &ErrorStack, codes: &[i32]) -> bool {
    errors.errors().iter().any(|error| codes.contains(&error.reason_code()))
}

fn untrusted(dialect: &Dialect, why: &str) -> io::Error {
    let Dialect { roots, crls, .. } = dialect;
    let advice = if why.contains("CRL") {
        format!(
            "set {crls} to a current CRL of each CA in the chain; a folder needs openssl rehash"
        )
    } else if ["unable to get", "signed certificate", "signature failure"]
        .iter()
        .any(|words| why.contains(words))
    {
        format!("set {roots} to the root CA of the server's certificate, with any intermediates")
    } else {
        "replace the server's certificate, or the CA certificate that is at fault".to_owned()
    };
    Rejected::error(format!("the server's certificate is not trusted: {why}"), advice)
}

fn refused(dialect: &Dialect, errors: &ErrorStack) -> io::Error {
    let Dialect { certificate, key, .. } = dialect;
    let advice = if has_code(errors, &CERTIFICATE_ALERTS) {
        format!("set {certificate} and {key} to a client certificate that the server trusts")
    } else {
        "check the TLS settings of client and server".to_owned()
    };
    Rejected::error(format!("the TLS handshake failed: {}", reason(errors)), advice)
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncRead for Stream<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.poll(|inner| inner.poll_read(cx, buf))
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncWrite for Stream<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        use io::ErrorKind::{BrokenPipe, ConnectionReset};
        let written = ready!(self.poll(|inner| inner.poll_write(cx, buf)));
        // A server that refuses our certificate may close before the first write. Its alert says why.
        if written.as_ref().is_err_and(|error| matches!(error.kind(), BrokenPipe | ConnectionReset))
            && let Err(alert) =
                ready!(self.poll(|inner| inner.poll_peek(cx, &mut [0]).map_err(io::Error::other)))
            && Rejected::find(&alert).is_some()
        {
            return Poll::Ready(Err(alert));
        }
        Poll::Ready(written)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.poll(|inner| inner.poll_flush(cx))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.poll(|inner| inner.poll_shutdown(cx))
    }
}
