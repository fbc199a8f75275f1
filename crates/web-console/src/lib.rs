//! The server behind `kubectl console`: embedded web pages, and an authenticated proxy to the API
//! server on loopback. It knows neither kubeconfigs nor kinds; a [`Backend`] supplies both. Start at
//! `server.rs` for the routes, and at `web/src/App.tsx` for the pages.
//!
//! ```
//! # #[tokio::main] async fn main() -> std::io::Result<()> {
//! let server = web_console::Server::bind(0, web_console::Assets::embedded()?).await?;
//! assert!(server.url().starts_with("http://127.0.0.1:"));
//! # Ok(()) }
//! ```

mod assets;
mod backend;
mod guard;
mod server;
mod stream;

pub use assets::Assets;
pub use backend::{Backend, Body};
pub use server::Server;
