//! Validates the member addresses in requests that change the membership.

use quorate_api::{AdminRequest, Place, address};

use crate::error::Problem;

/// A request to add the member at `addr`.
///
/// # Errors
/// `addr` is not an address.
pub(crate) fn join(id: Option<String>, addr: String) -> Result<AdminRequest, Problem> {
    join_as(id, addr, Place::AsItWishes)
}

/// Builds a request to add the member at `addr` in the role that `place` specifies.
///
/// # Errors
/// `addr` is not an address.
pub(crate) fn join_as(
    id: Option<String>,
    mut addr: String,
    place: Place,
) -> Result<AdminRequest, Problem> {
    check_addr(&addr)?;
    addr.retain(|letter| !letter.is_whitespace());
    Ok(AdminRequest::Join { id, addr, place })
}

/// Checks that `addr` is `host:port`.
fn check_addr(addr: &str) -> Result<(), Problem> {
    let why = match address::split(addr) {
        Ok((_, Some(1..))) => return Ok(()),
        Ok(_) => "it needs a port".to_owned(),
        Err(why) => why,
    };
    Err(Problem::bad(format!(
        "\"{addr}\" is not a valid address: {why}. Send the host:port at which other members \
         reach the node."
    )))
}
