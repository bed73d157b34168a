//! The public names of version 0.2 that have changed. Nothing in the gateway uses these.

use crate::front::{Front, FrontFlags};
use crate::object_info::ObjectInfo;
use crate::service::Service;
use crate::tree::Tree;
use holdfast_common::error::ClientError;
use holdfast_proto::pb;
use hyper::{Request, Response};
use s3s::{Body, HttpError};

pub mod about {
    pub use crate::object_info::{ObjectInfo as About, *};
}

impl Tree {
    /// As `info`.
    pub async fn about(&self, attr: &pb::Attr) -> Result<ObjectInfo, ClientError> {
        self.info(attr).await
    }

    /// As `all_info`.
    pub async fn all_about(&self, attr: &pb::Attr) -> Result<ObjectInfo, ClientError> {
        self.all_info(attr).await
    }
}

impl Service {
    /// What `Protocol::S3` takes, without domains and without origins for CORS.
    pub fn build(self) -> Box<Front> {
        Box::new(Front::new(self, FrontFlags { domains: Vec::new(), origins: Vec::new() }))
    }
}

impl Front {
    /// As `answer`, in the form of `S3Service::call`. Never fails.
    pub async fn call(&self, request: Request<Body>) -> Result<Response<Body>, HttpError> {
        Ok(self.answer(request).await)
    }
}
