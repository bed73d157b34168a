//! Signer: signs the requests that we send ourselves, with the credentials that crate object_store uses for the others.

use object_store::HeaderValue;
use object_store::aws::{AwsAuthorizer, AwsCredentialProvider};
use object_store::azure::{AzureAuthorizer, AzureCredential, AzureCredentialProvider};
use object_store::client::HttpRequest;
use object_store::gcp::GcpCredentialProvider;

pub enum Signer {
    /// The bucket is public, or the password of WebDAV is among the headers of the connection.
    None,
    S3 {
        credentials: AwsCredentialProvider,
        region: String,
        signs_payload: bool,
        requester_pays: bool,
    },
    Google(GcpCredentialProvider),
    /// A public container has no credentials. Its requests still need the version of the protocol.
    Azure {
        credentials: Option<AzureCredentialProvider>,
        account: String,
    },
}

impl Signer {
    /// # Errors
    /// There are no credentials, or no header can carry them.
    pub async fn sign(&self, mut request: HttpRequest) -> object_store::Result<HttpRequest> {
        match self {
            Signer::None => {}
            Signer::S3 { credentials, region, signs_payload, requester_pays } => {
                let credential = credentials.get_credential().await?;
                let authorizer = AwsAuthorizer::new(&credential, "s3", region).with_sign_payload(*signs_payload);
                authorizer.with_request_payer(*requester_pays).try_authorize(&mut request, None)?;
            }
            Signer::Google(credentials) => {
                let token = &credentials.get_credential().await?.bearer;
                if !token.is_empty() {
                    let header = HeaderValue::from_str(&format!("Bearer {token}"));
                    let mut header =
                        header.map_err(|error| object_store::Error::Generic { store: "GCS", source: error.into() })?;
                    header.set_sensitive(true);
                    request.headers_mut().insert("authorization", header);
                }
            }
            Signer::Azure { credentials, account } => {
                let credential = match credentials {
                    Some(credentials) => credentials.get_credential().await?,
                    None => AzureCredential::SASToken(Vec::new()).into(),
                };
                AzureAuthorizer::new(&credential, account).try_authorize(&mut request)?;
            }
        }
        Ok(request)
    }
}
