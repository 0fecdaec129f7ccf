//! Generates gRPC clients and servers from `.proto` files without `protoc`.
//!
//! The build script of `etcd-client` calls `tonic_prost_build`, which runs `protoc`. This crate takes that package's
//! place and parses the files in Rust, so that `cargo install` needs no `protoc`. It has only the functions that
//! `etcd-client` and `tidegate-proto` call.

use proc_macro2::TokenStream;
use prost_build::{Config, ServiceGenerator};
use std::io;
use tonic_build::CodeGenBuilder;

/// Settings of one code generation.
#[derive(Debug)]
pub struct Builder {
    config: Config,
    build_server: bool,
}

/// Starts with clients and servers enabled.
#[must_use]
pub fn configure() -> Builder {
    Builder { config: Config::new(), build_server: true }
}

impl Builder {
    /// Whether to generate servers as well as clients.
    #[must_use]
    pub fn build_server(self, build_server: bool) -> Self {
        Self { build_server, ..self }
    }

    /// Boxes the field with this protobuf path.
    #[must_use]
    pub fn boxed(mut self, path: &str) -> Self {
        self.config.boxed(path);
        self
    }

    /// Writes one Rust file for each protobuf package to `OUT_DIR`.
    pub fn compile_protos(mut self, files: &[&str], includes: &[&str]) -> io::Result<()> {
        let descriptors = protox::compile(files, includes).map_err(io::Error::other)?;
        self.config.service_generator(Box::new(Generator { build_server: self.build_server })).compile_fds(descriptors)
    }
}

struct Generator {
    build_server: bool,
}

impl ServiceGenerator for Generator {
    fn generate(&mut self, mut service: prost_build::Service, out: &mut String) {
        let methods = service.methods.drain(..).map(Method).collect();
        let service = Service(service, methods);
        let generator = CodeGenBuilder::new();
        let mut code = generator.generate_client(&service, "");
        if self.build_server {
            code.extend(generator.generate_server(&service, ""));
        }
        out.push_str(&code.to_string());
    }
}

/// prost's description of a service, as tonic's generator reads it.
struct Service(prost_build::Service, Vec<Method>);

struct Method(prost_build::Method);

impl tonic_build::Service for Service {
    type Comment = String;
    type Method = Method;

    fn name(&self) -> &str {
        &self.0.name
    }
    fn package(&self) -> &str {
        &self.0.package
    }
    fn identifier(&self) -> &str {
        &self.0.proto_name
    }
    fn methods(&self) -> &[Method] {
        &self.1
    }
    fn comment(&self) -> &[String] {
        &[]
    }
}

impl tonic_build::Method for Method {
    type Comment = String;

    fn name(&self) -> &str {
        &self.0.name
    }
    fn identifier(&self) -> &str {
        &self.0.proto_name
    }
    fn codec_path(&self) -> &str {
        "tonic_prost::ProstCodec"
    }
    fn client_streaming(&self) -> bool {
        self.0.client_streaming
    }
    fn server_streaming(&self) -> bool {
        self.0.server_streaming
    }
    fn comment(&self) -> &[String] {
        &[]
    }
    fn request_response_name(&self, _: &str, _: bool) -> (TokenStream, TokenStream) {
        // Clients and servers are generated one module below their messages.
        let path = |name: &str| format!("super::{name}").parse().expect("prost names types by Rust paths");
        (path(&self.0.input_type), path(&self.0.output_type))
    }
}
