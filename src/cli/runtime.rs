//! The runtime in which the commands of both command lines run.

use mesita_client::{ClientError, Exit, Result};

/// Runs a command to its end.
pub(crate) fn block_on(command: impl Future<Output = Result<Exit>>) -> Result<Exit> {
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .enable_all()
        .build()
        .map_err(|error| ClientError::new(format!("the runtime could not start: {error}")))?;
    let exit = runtime.block_on(command);
    // Only a blocking read of a closed terminal can still run here. The program does not wait for it.
    runtime.shutdown_background();
    exit
}
