//! Traffic while nodes and instances come and go.
