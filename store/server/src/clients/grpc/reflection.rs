//! gRPC server reflection, so that tools such as grpcurl need no proto files.
//! Disabled by default.

use http::{Request, Response};
use hyper::body::Incoming;
use tonic::service::Routes;
use tonic_reflection::server::{Builder, Error};
use tower::Service as _;

use crate::clients::body::Body;

/// Path prefix of both protocol versions, v1 and v1alpha.
const SERVICES: &str = "/grpc.reflection.v1";

/// Serves the descriptors of all services here.
pub(crate) struct Reflection(Routes);

impl Reflection {
    /// Logs an error and returns `None` if the compiled-in descriptors are invalid.
    pub(crate) fn new() -> Option<Self> {
        let result = Self::from_descriptors();
        let result =
            result.inspect_err(|error| tracing::error!(%error, "failed to enable gRPC reflection"));
        result.ok()
    }

    fn from_descriptors() -> Result<Self, Error> {
        let builder = || {
            let descriptors = store_proto::FILE_DESCRIPTOR_SET;
            Builder::configure().register_encoded_file_descriptor_set(descriptors)
        };
        let routes = Routes::new(builder().build_v1()?);
        Ok(Self(routes.add_service(builder().build_v1alpha()?)))
    }

    /// Whether `path` names a reflection method.
    pub(crate) fn serves(path: &str) -> bool {
        path.starts_with(SERVICES)
    }

    pub(crate) async fn serve(&self, request: Request<Incoming>) -> Response<Body> {
        match self.0.clone().call(request).await {
            Ok(response) => response.map(Body::Uncounted),
            Err(never) => match never {},
        }
    }
}
