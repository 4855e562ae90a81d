//! Lets any program that links the library act as the watchdog of its own clusters.

ctor::declarative::ctor! {
    #[ctor(unsafe)]
    fn before_main() {
        watch_if_asked();
    }
}

pub(super) fn watch_if_asked() {
    mesita_node::watchdog::watch_if_asked(async |_| {
        #[cfg(feature = "compose")]
        Box::pin(mesita_testkit::remove_abandoned_projects()).await.map_err(std::io::Error::other)?;
        Ok(())
    });
}
