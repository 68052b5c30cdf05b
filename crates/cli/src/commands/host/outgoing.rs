//! Sends scripts' HTTP requests.

use async_trait::async_trait;
#[cfg(feature = "webhook")]
use sendoff_brokers::webhook::{HttpClient, HttpLimits};
use sendoff_core::{Message, PublishError};
use sendoff_script::host::Outgoing;
#[cfg(feature = "webhook")]
use sendoff_script::host::{HttpRequest, HttpResponse};

#[derive(Debug, Default)]
pub(super) struct Http {
    #[cfg(feature = "webhook")]
    client: HttpClient,
}

#[async_trait]
impl Outgoing for Http {
    /// Reached only in a build without `send`.
    async fn post(&self, _: &str, _: bool, _: &Message) -> Result<(), PublishError> {
        let error = crate::exit::not_built("sending a script's request", "webhook");
        Err(PublishError::permanent(error.to_string()))
    }

    #[cfg(feature = "webhook")]
    async fn send(&self, request: &HttpRequest) -> Result<HttpResponse, PublishError> {
        let mut limits = HttpLimits::new(request.timeout);
        (limits.private, limits.body_bytes_max) = (request.private, request.response_bytes_max);
        let got = self.client.send(&request.method, &request.url, &request.message, limits).await?;
        let mut response = HttpResponse::new(got.status);
        (response.headers, response.body, response.truncated) =
            (got.headers, got.body, got.truncated);
        Ok(response)
    }
}
