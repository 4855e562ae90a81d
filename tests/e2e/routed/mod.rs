//! Tests the rules of routes, and previews, on real nodes with curl and a browser as clients.

mod previews;
mod rules;
mod site;
mod upgrade;
