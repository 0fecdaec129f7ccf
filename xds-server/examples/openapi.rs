//! Prints the OpenAPI document that the source describes, for `cargo xtask schemas`.

fn main() -> serde_json::Result<()> {
    print!("{}", xds_server::derive_openapi()?);
    Ok(())
}
